"""Check that docs/index.md leads to every page of the manual."""

import re
from pathlib import Path

DOCS = Path(__file__).resolve().parents[2] / "docs"
# These list the pages of their own sections.
SECTION_INDEXES = ("benchmarks/index.md", "internals/decisions/index.md", "reference/python-api.md")


def linked_pages(name: str) -> set[Path]:
    page = DOCS / name
    targets = re.findall(r"\]\(([^)#:]+\.md)[)#]", page.read_text())
    return {(page.parent / target).resolve() for target in targets}


def test_docs_index_links_every_page():
    linked = linked_pages("index.md")
    assert {DOCS / name for name in SECTION_INDEXES} <= linked
    linked = linked.union(*map(linked_pages, SECTION_INDEXES))
    assert set(DOCS.rglob("*.md")) - linked == {DOCS / "index.md"}
