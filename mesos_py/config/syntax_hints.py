"""Name the likely cause of a syntax error in JSON or TOML, without showing any of the text."""

from __future__ import annotations

import json
import re
from itertools import islice
from typing import Final

# Characters that come with text from web pages and word processors.
_PASTED: Final = (
    ("[\u201c\u201d\u2018\u2019]", "use straight quotes instead of typographic ones"),
    ("[\u00a0\u200b\u202f]", "the line has a non-breaking or invisible space"),
)
# Patterns for common mistakes in a line that has a syntax error, each with a hint.
_TOML_SLIPS: Final = (
    # A byte that is not UTF-8, as the "surrogateescape" error handler decodes it.
    ("^[^#]*[\udc80-\udcff]", "save the file as UTF-8"),
    *_PASTED,
    (r"^\s*(//|;)", "comments start with #"),
    (r"^\s*[\w.-]+\s*:", "write key = value instead of key: value"),
    (r"=\s*(True|False|TRUE|FALSE)\b", "write true and false in lower case"),
    (r"=\s*\{[^}]*$", "a table in braces must be on one line"),
    (r'=\s*"[^"]*\\[^"\\]', "text with backslashes needs single quotes"),
    (r"""=\s*(?!(true|false|[\d._+-]+)\s*([,}#]|$))[^\s"'\[{]""", "text must be in quotes"),
)
_MAX_LINE_CHARS: Final = 1000


def explain(text: str, error: ValueError) -> str:
    """Return the message of a parser's error, followed by a hint if there is one."""
    if text.lstrip().startswith("```"):
        hint = "remove the Markdown fence (```)"
    elif isinstance(error, json.JSONDecodeError):
        hint = _json_hint(error)
    else:
        hint = _toml_hint(text, str(error))
    return f"{error}; {hint}" if hint else str(error)


def _json_hint(error: json.JSONDecodeError) -> str:
    before, rest = error.doc[: error.pos].rstrip(), error.doc[error.pos : error.pos + 2]
    if not before and not rest:
        return "it is empty"
    if rest.startswith(("//", "/*", "#")):
        return "JSON has no comments"
    if before.endswith(",") and rest.startswith(("}", "]")):
        return "remove the trailing comma"
    return next((hint for pattern, hint in _PASTED if re.match(pattern, rest)), "")


def _toml_hint(text: str, message: str) -> str:
    if "overwrite" in message or "twice" in message:
        return "a key or table may appear only once"
    if found := re.search(r"at line (\d+)", message):
        line = next(islice(re.finditer("(?m)^.*", text), int(found[1]) - 1, None))[0]
    elif "at end of document" in message:
        line = text.rstrip().rpartition("\n")[2]
    else:
        return ""
    start = line[:_MAX_LINE_CHARS]
    return next((hint for pattern, hint in _TOML_SLIPS if re.search(pattern, start)), "")
