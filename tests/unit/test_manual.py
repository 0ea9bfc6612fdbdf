"""The structure of the manual, and the commands and pages that it and the source refer to."""

import re
import shlex
from pathlib import Path

import click
import pytest

from frameworks.mapreduce.cli import run as mapreduce_run
from mesos_py.cli.main import group
from mesos_py.config.mesos_compat import MesosCommand

ROOT = Path(__file__).resolve().parents[2]
DOCS = ROOT / "docs"
PAGES = sorted(DOCS.rglob("*.md"))
# These list the pages of their own sections.
INDEXES = {
    *DOCS.rglob("index.md"),
    DOCS / "reference/python-api.md",
    DOCS / "reference/engines/frozen.md",
}
GUIDES = [p for p in PAGES if p.parent in (DOCS / "guides", DOCS / "operations", DOCS / "sdk")]


def linked_pages(page):
    targets = re.findall(r"\]\(([^)#:]+\.md)[)#]", page.read_text())
    return {(page.parent / target).resolve() for target in targets}


def test_home_page_leads_to_every_page_through_the_section_indexes():
    reached = {DOCS / "index.md"}
    for _ in INDEXES:
        reached = reached.union(*map(linked_pages, reached & INDEXES))
    assert set(PAGES) - reached == set()


def test_sidebar_lists_every_page_once():
    listed = re.findall(r"(\S+\.md)$", (ROOT / "mkdocs.yml").read_text(), re.MULTILINE)
    assert sorted(DOCS / name for name in listed) == PAGES


def test_only_the_upgrade_page_names_a_release():
    allowed = {DOCS / "operations/upgrade.md", DOCS / "internals/releasing.md"}
    release = re.compile(r"(?<![\d.])(?<!cdiVersion: )0\.[1-9]\.0(?!\d)")
    pages = [ROOT / "README.md", *(page for page in PAGES if page not in allowed)]
    assert [page for page in pages if release.search(page.read_text())] == []


@pytest.mark.parametrize("guide", sorted(set(GUIDES) - INDEXES), ids=lambda page: page.stem)
def test_guide_shows_a_command_and_has_at_most_five_caveats(guide):
    steps, _, caveats = guide.read_text().partition("\n## Caveats\n")
    assert re.search(r"```console\n *\$ ", steps)
    assert len(re.findall(r"^- ", caveats, re.MULTILINE)) <= 5


def unknown_word(words):
    """Return the first subcommand or option in `words` that `mesos-py` does not have."""
    command, remaining = group, list(words)
    while remaining:
        word = remaining.pop(0)
        context = click.Context(command, **command.context_settings)
        if word in ("--", "|", "||", "&&") or word.endswith((";", ")")):
            break
        if word.startswith("-") and len(word) > 1:
            options = {n: p for p in command.get_params(context) for n in p.opts + p.secondary_opts}
            name = word.partition("=")[0] if word[1] == "-" else f"-{word[-1]}"
            if (option := options.get(word) or options.get(name)) is None:
                return None if context.ignore_unknown_options else word
            if not option.is_flag and "=" not in word:
                del remaining[:1]
        elif isinstance(command, click.Group):
            if (command := command.get_command(context, word)) is None:
                return word
            # These commands also accept the options of Apache Mesos or Hadoop.
            if isinstance(command, MesosCommand):
                remaining = command.table.arguments(remaining)[0]
            elif command is mapreduce_run.command:
                remaining = mapreduce_run.split_args(remaining)[0]
        elif not context.allow_interspersed_args:
            break  # The remaining words belong to the user's program.
    return None


@pytest.mark.long
def test_every_example_uses_existing_commands_and_options():
    assert unknown_word(["job", "aply"]) == "aply"
    assert unknown_word(["run", "-n", "2", "--cpu", "1"]) == "--cpu"
    examples = [
        line
        for page in PAGES
        for kind, block in re.findall(r"```(sh|console)\n(.*?)```", page.read_text(), re.DOTALL)
        for prompt, line in re.findall(r"(?m)^ *(\$ )?mesos-py (.*)", block.replace("\\\n", ""))
        if prompt or kind == "sh"
    ]
    assert len(examples) > 200
    assert [line for line in examples if unknown_word(shlex.split(line, comments=True))] == []


@pytest.mark.long
def test_pages_that_the_source_refers_to_exist():
    folders = ("mesos_py", "master", "agent", "frameworks", "examples", "bench", "tools")
    files = [path for folder in folders for path in (ROOT / folder).rglob("*.py")]
    files += [path for path in (ROOT / "deploy").rglob("*") if path.is_file()]
    named = {name for path in files for name in re.findall(rb"docs/[\w/-]+\.md", path.read_bytes())}
    assert named
    assert [name for name in named if not (ROOT / name.decode()).exists()] == []
