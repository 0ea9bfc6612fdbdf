"""Parse the text of a job file, and explain mistakes in its syntax and layout."""

from __future__ import annotations

import datetime
import re
from typing import Any, Final

from frameworks.jobs.protocol import Json
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue

_FIELD_LIST: Final = "docs/reference/job-file.md lists the fields"
# Patterns that recognize JSON, HCL and YAML by the first text after any comments, each with a hint
# for the user.
_OTHER_FORMATS: Final = (
    (r"(\[\s*)?\{", "convert JSON with `mesos-py job import`"),
    (r'(job|variable|locals)\s+("[^"\n]*"\s*)?\{', f"it looks like Nomad's HCL, and {_FIELD_LIST}"),
    (r"---|(- +)?[\w.-]+:(\s|$)", f'it looks like YAML; write name = "web", and {_FIELD_LIST}'),
)
_DETECT_CHARS: Final = 64 * 1024
# These tables accept any key, so validation misses a job field that is put in one by mistake.
_OPEN_TABLES: Final = ("env", "labels", "resources", "require", "avoid", "max_per", "secret_files")
_UNDECODED: Final = re.compile("[\udc80-\udcff]")


def decode(data: bytes, source: str) -> str:
    """Decode a job file. A comment may be in another encoding, such as Windows-1252."""
    # `parse` refuses the bytes that are not decoded, if they are in a key or a value.
    return textfiles.decode_text("FILE", data, source=source, errors="surrogateescape")


def parse(text: str, source: str) -> Json:
    """Parse the result of `decode`, with dates and times as text. Raises InvalidValue."""
    from frameworks.jobs.core.spec.spellings import TypedFloat

    try:
        content = textfiles.parse_toml("FILE", text, source=source, parse_float=TypedFloat)
    except InvalidValue as error:
        raise InvalidValue("FILE", source, _explained(text, error.reason)) from None
    return dict(_with_text_dates(content, "", source))


def _explained(text: str, reason: str) -> str:
    lines = text[:_DETECT_CHARS].split("\n")
    start = "\n".join(each for each in lines if not each.lstrip().startswith(("#", "//"))).lstrip()
    for pattern, advice in _OTHER_FORMATS:
        if re.match(pattern, start):
            return f"is not valid TOML; {advice}"
    return reason


def _with_text_dates(value: Any, path: str, source: str) -> Any:
    if isinstance(value, dict):
        return {
            _with_text_dates(key, path or "a key", source): _with_text_dates(
                each, f"{path}.{key}".removeprefix("."), source
            )
            for key, each in value.items()
        }
    if isinstance(value, list):
        return [_with_text_dates(each, path, source) for each in value]
    if isinstance(value, str) and _UNDECODED.search(value):
        raise InvalidValue("FILE", source, f"has invalid UTF-8 in {path}; save the file as UTF-8")
    return value.isoformat() if isinstance(value, datetime.date | datetime.time) else value


def sections(text: str) -> set[str]:
    """Return the names of the tables that have a section header, such as `[env]`."""
    return set(re.findall(r"""(?m)^[ \t]*\[ *(?:job\.)?["']?([\w.]+)["']? *\]""", text))


def stray_fields(job: object, headers: set[str]) -> list[str]:
    """Warn about top-level job fields that were written below a header such as `[env]`.

    TOML puts such a field into the header's table, which accepts any key. Raises InvalidValue if
    the value also has the wrong type for that table.
    """
    from frameworks.jobs.core.spec.job import fields_of

    if not isinstance(job, dict):
        return []
    tables = {name: job.get(name) for name in _OPEN_TABLES}
    if isinstance(ports := job.get("ports"), list) and ports and isinstance(ports[-1], dict):
        tables["ports.labels"] = ports[-1].get("labels")
    missing, warnings = fields_of(str(job.get("type")).lower()) - job.keys(), []
    for name, table in tables.items():
        if name not in headers or not isinstance(table, dict):
            continue
        for key in filter(missing.__contains__, table):
            reason = (
                f"is below [{name}], so it does not set the job's {key}; move it above [{name}], "
                f"or write {name} = {{ ... }} if it belongs there"
            )
            if not _suits(name, table[key]):
                raise InvalidValue(f"{name}.{key}", table[key], reason)
            warnings.append(f"{name}.{key} {reason}")
    return warnings


def _suits(table: str, value: object) -> bool:
    """Return whether a value has the type that a table needs without any conversion."""
    if table in ("resources", "max_per"):
        return isinstance(value, int | float) and not isinstance(value, bool)
    return isinstance(value, str) or (type(value) is int and table in ("require", "avoid"))
