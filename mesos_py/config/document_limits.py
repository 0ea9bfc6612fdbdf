"""Refuse JSON and TOML text that would take too much memory to parse.

A limit on bytes is not enough. `tomllib` needs about 1 KB for each table, and its memory grows with
the square of a dotted key's length, so a key of 40 KB takes 1.5 GB. These checks count the
punctuation outside of strings and comments before the parser runs. They leave syntax errors to it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

MAX_DEPTH: Final = 64
MAX_JSON_ITEMS: Final = 2_000_000
# Both are above what a plan of the largest size can hold, so every stored plan still opens.
MAX_TOML_TABLES: Final = 150_000
MAX_TOML_VALUES: Final = 500_000
TOO_DEEP: Final = f"is nested more than {MAX_DEPTH} levels deep"

# Each pattern matches a string, a comment or a punctuation mark. A string without an end matches
# too, because searching for its end again from each later quote would take quadratic time.
_JSON_TOKEN: Final = r'(?s)".*?(?:(?<!\\)"|\Z)|([\[{:,])'
_TOML_TOKEN: Final = (
    r'(?s)""".*?(?:(?<!\\)"{3,5}|\Z)'
    r"|'''.*?(?:'{3,5}|\Z)"
    r'|".*?(?:(?<!\\)"|\n|\Z)'
    r"|'[^'\n]*'?"
    r"|#[^\n]*"
    r"|([.\[{=,])"
)


def json_excess(text: str, limit: int = MAX_JSON_ITEMS) -> str | None:
    """Return the limit that JSON text exceeds, as the reason for an error, or None."""
    if sum(map(text.count, "[{:,")) <= limit:
        return None
    for items, _ in enumerate(_punctuation(_JSON_TOKEN, text), start=1):
        if items > limit:
            return f"has more than {limit} keys and values"
    return None


def toml_excess(text: str) -> str | None:
    """Return the limit that TOML text exceeds, as the reason for an error, or None."""
    tables = values = dots_in_key = 0
    for mark in _punctuation(_TOML_TOKEN, text):
        dots_in_key = dots_in_key + 1 if mark == "." else 0
        if mark in "=,":
            values += 1
        else:
            tables += 1
        if dots_in_key > MAX_DEPTH:
            return TOO_DEEP
        if tables > MAX_TOML_TABLES:
            return f"has more than {MAX_TOML_TABLES} tables, lists and dots"
        if values > MAX_TOML_VALUES:
            return f"has more than {MAX_TOML_VALUES} values"
    return None


def _punctuation(pattern: str, text: str) -> Iterator[str]:
    # Hide escaped backslashes, so that a quote is escaped exactly if a backslash precedes it.
    for token in re.finditer(pattern, text.replace("\\\\", "__")):
        if token[1]:
            yield token[1]
