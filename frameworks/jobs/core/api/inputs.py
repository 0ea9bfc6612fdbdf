"""Validate the parts that requests have in common. Functions raise InvalidValue."""

from __future__ import annotations

from collections.abc import Mapping

from frameworks.jobs.core.api.views import Json
from mesos_py.config import fields
from mesos_py.errors import InvalidValue


def query_of(query: Mapping[str, str], *keys: str) -> Mapping[str, str]:
    """Return the query, after checking that all its parameters are in `keys`."""
    if not keys:
        fields.refuse(query, query, "this route takes no parameters")
    return fields.table("query", dict(query), keys, prefix="")


def body_of(body: object, *keys: str) -> Json:
    """Validate a request body, and return its non-null fields.

    The allowed fields are `keys`, `if_version` and `request_id`.
    """
    body = {} if body is None else body
    # Errors must not show the values, which may be misplaced secrets.
    masked = dict.fromkeys(body, "...") if isinstance(body, dict) else "..."
    fields.table("body", masked, (*keys, "if_version", "request_id"), prefix="")
    given = {key: value for key, value in fields.table("body", body).items() if value is not None}
    if "request_id" in given and len(fields.name("request_id", given["request_id"])) > 64:
        raise InvalidValue("request_id", given["request_id"], "must have at most 64 characters")
    return given


def is_dry(body: Mapping[str, object]) -> bool:
    """Return whether a request only asks what its change would do."""
    return fields.boolean("dry_run", body.get("dry_run", False))


def number_of(text: str) -> object:
    """Convert a string of digits to an integer. Return other text unchanged, to fail validation."""
    return int(text) if text.isdecimal() and len(text) < 20 else text
