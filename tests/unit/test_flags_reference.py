"""docs/reference/configuration.md matches the flag declarations."""

from __future__ import annotations

import runpy
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]


@pytest.mark.long
def test_configuration_page_matches_the_flag_declarations() -> None:
    page = runpy.run_path(str(ROOT / "tools" / "flags_reference.py"))["page"]()
    assert (ROOT / "docs/reference/configuration.md").read_text() == page, "run `make docs`"
