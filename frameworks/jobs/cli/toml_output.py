"""Format job definitions as TOML."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from typing import Final

from frameworks.jobs.protocol import Json

_BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")
_LINE_WIDTH: Final = 100
_ALWAYS_SECTIONS: Final = ("templates", "setup", "sidecars")


def as_toml(job: Json, *, listed: bool = False) -> str:
    """Format a job definition as TOML. Long tables become sections.

    With `listed`, the result is a `[[job]]` entry for a file with several jobs.
    """
    lines, sections = ["[[job]]"] if listed else [], []
    for key, value in ({"name": job["name"], "type": job["type"]} | job).items():
        header = f"job.{key}" if listed else key
        for line in _pairs({key: value}):
            is_long = len(line) > _LINE_WIDTH or has_lines(value)
            if is_long and isinstance(value, dict):
                sections += ["", f"[{header}]", *_pairs(value, _long_value)]
            elif _is_tables(value) and (is_long or key in _ALWAYS_SECTIONS):
                for table in value:
                    sections += ["", f"[[{header}]]", *_pairs(table, _long_value)]
            elif key == "files_digest":
                lines += [
                    "# Remove the next line to send local files instead of stored ones.",
                    line,
                ]
            else:
                lines += _pairs({key: value}, _long_value)
    return "\n".join([*lines, *sections, ""])


def toml_value(value: object) -> str:
    """Format a value on one line. Unlike tomlkit, this uses only escapes that tomllib reads."""
    if isinstance(value, dict):
        return f"{{ {', '.join(_pairs(value))} }}" if value else "{}"
    if isinstance(value, list):
        return f"[{', '.join(map(toml_value, value))}]"
    return escaped(json.dumps(value, ensure_ascii=False))


def escaped(text: str) -> str:
    """Replace unprintable characters with TOML escapes."""
    return "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in text)


def has_lines(value: object) -> bool:
    """Return whether a value is, or contains, text with a line break."""
    if isinstance(value, dict | list):
        return any(map(has_lines, value.values() if isinstance(value, dict) else value))
    return isinstance(value, str) and "\n" in value


def _is_tables(value: object) -> bool:
    return isinstance(value, list) and bool(value) and all(isinstance(e, dict) for e in value)


def _long_value(value: object) -> str:
    """Format a value, with several lines for a long list or for text that has line breaks."""
    if isinstance(value, list) and (has_lines(value) or len(toml_value(value)) > _LINE_WIDTH):
        return "[\n" + "".join(f"  {_long_value(each)},\n" for each in value) + "]"
    if not isinstance(value, str) or "\n" not in value:
        return toml_value(value)
    if "'''" not in value and value.replace("\n", "").isprintable():
        return f"'''\n{value}'''"
    return '"""\n' + "\n".join(toml_value(line)[1:-1] for line in value.split("\n")) + '"""'


def _pairs(table: Json, as_text: Callable[[object], str] = toml_value) -> list[str]:
    return [
        f"{key if _BARE_KEY.fullmatch(key) else toml_value(key)} = {as_text(value)}"
        for key, value in table.items()
        if value is not None
    ]
