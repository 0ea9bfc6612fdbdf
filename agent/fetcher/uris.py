"""Parsing, validation and redaction of `CommandInfo.URI`."""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final
from urllib.parse import unquote, urlsplit

from agent.fetcher.job import Item
from agent.fetcher.sources import SCHEMES
from mesos_py.errors import InvalidValue
from mesos_py.model.task_input import DIGEST, UPLOAD_PREFIX
from mesos_py.v1 import types_pb2 as pb

# Algorithm -> length of its hex digest.
CHECKSUMS: Final = {"sha256": 64, "sha512": 128}
_MAX_URI: Final = 8192
_FORBIDDEN: Final = re.compile(r"[\x00-\x20'\\\x7f]")
_CHECKSUM: Final = re.compile(r"#([a-z0-9]+)=([0-9A-Fa-f]*)$")
_SCHEME: Final = re.compile(r"([A-Za-z][A-Za-z0-9+.-]*):")


def parse_item(uri: pb.CommandInfo.URI, frameworks_home: str | None = None) -> Item:
    """Convert a URI to a fetch item, following the Mesos rules.

    As an extension, a "#sha256=..." or "#sha512=..." fragment gives the expected checksum. Raises
    InvalidValue, with credentials redacted.
    """
    if uri.value.startswith(UPLOAD_PREFIX):
        return _upload_item(uri)
    where, checksum = _split_checksum(uri.value)
    where = _normalize(where, frameworks_home)
    if uri.HasField("output_file"):
        target = _split_target("uris.output_file", uri.output_file)
    else:
        # As in Mesos, the name is everything after the last slash, including any query.
        target = _split_target("uris.value", where.rpartition("/")[2] or "/", redact(where))
    return Item(
        uri=where,
        shown=redact(where),
        target=target,
        executable=uri.executable,
        # As in Mesos, executables are never extracted.
        extract=not uri.executable and (uri.extract or not uri.HasField("extract")),
        checksum=checksum,
        source=None,
    )


def _upload_item(uri: pb.CommandInfo.URI) -> Item:
    digest = uri.value.removeprefix(UPLOAD_PREFIX)
    shown = UPLOAD_PREFIX + digest[:12]
    if not DIGEST.fullmatch(digest):
        raise InvalidValue("uris.value", shown, "must end in 64 lower-case hexadecimal digits")
    if uri.executable or uri.output_file or (uri.HasField("extract") and not uri.extract):
        reason = "is always extracted, and takes neither executable nor output_file"
        raise InvalidValue("uris.value", shown, reason)
    return Item(
        uri=uri.value,
        shown=shown,
        target=["upload.tar"],
        executable=False,
        extract=True,
        checksum=("sha256", digest),
        source=None,
        upload=True,
    )


def redact(uri: str) -> str:
    """Remove the credentials, query and fragment from a URI, since they may hold secrets."""
    try:
        parts = urlsplit(uri)
        host = parts.netloc.rpartition("@")[2]
    except ValueError:
        return uri.partition(":")[0] + ":..."
    text = f"{parts.scheme}://{host}{parts.path}" if parts.scheme else parts.path
    return text + ("?..." if parts.query else "")


def path_of(uri: str) -> str:
    """Return the decoded filesystem path of a file URI."""
    return unquote(urlsplit(uri).path, errors="surrogateescape")


def _split_checksum(value: str) -> tuple[str, tuple[str, str] | None]:
    if not value or len(value) > _MAX_URI:
        raise InvalidValue(
            "uris.value", redact(value[:200]), f"must have from 1 to {_MAX_URI} characters"
        )
    if _FORBIDDEN.search(value):
        # Mesos refuses quotes, backslashes and null characters.
        reason = "must not have spaces, control characters, quotes or backslashes"
        raise InvalidValue("uris.value", redact(value), reason)
    found = _CHECKSUM.search(value)
    if found is None:
        return value, None
    kind, digits = found[1], found[2].lower()
    if kind not in CHECKSUMS:
        known = ", ".join(CHECKSUMS)
        raise InvalidValue("uris.value", f"#{kind}=", f"is not a known checksum (known: {known})")
    if len(digits) != CHECKSUMS[kind]:
        reason = f"has {len(digits)} hexadecimal digits, not {CHECKSUMS[kind]}"
        raise InvalidValue("uris.value", f"#{kind}={digits}", reason)
    return value[: found.start()], (kind, digits)


def _normalize(where: str, frameworks_home: str | None) -> str:
    """Validate a URI, or convert a local path to an absolute file URI."""
    found = _SCHEME.match(where)
    if found is None:
        path = Path(where)
        if not path.is_absolute():
            if not frameworks_home:
                reason = "is relative, and this agent has no --frameworks-home"
                raise InvalidValue("uris.value", redact(where), reason)
            path = Path(frameworks_home, where)
        # Escape characters that are literal in a path but special in a URI.
        text = re.sub(r"[%?#]", lambda each: f"%{ord(each[0]):02X}", str(path))
        return f"file://{text}"
    scheme = found[1].lower()
    if scheme not in SCHEMES:
        known = ", ".join(SCHEMES)
        raise InvalidValue("uris.value", redact(where), f"has an unknown scheme (known: {known})")
    try:
        parts = urlsplit(where)
    except ValueError as error:
        raise InvalidValue("uris.value", redact(where), str(error)) from None
    if scheme == "file":
        if parts.netloc not in ("", "localhost"):
            reason = "names a file on another host: write file:///path"
            raise InvalidValue("uris.value", redact(where), reason)
        if "\0" in path_of(where):
            raise InvalidValue("uris.value", redact(where), "has a null character")
    elif not parts.netloc and scheme != "hdfs":
        raise InvalidValue("uris.value", redact(where), "has no host")
    if parts.path in ("", "/"):
        raise InvalidValue("uris.value", redact(where), "has no file name")
    return where


def _split_target(field: str, text: str, value: str | None = None) -> list[str]:
    """Split an output path into components. Raise InvalidValue if it escapes the sandbox."""
    parts = [part for part in text.split("/") if part != "."]
    if text.startswith("/") or text.endswith("/") or not parts:
        raise InvalidValue(field, value or text, "must name a file, relative to the sandbox")
    for part in parts:
        if not part or part == ".." or "\0" in part or len(part.encode()) > 255:
            raise InvalidValue(field, value or text, "must be a valid path beneath the sandbox")
    return parts
