"""Rebuild the exceptions that `rpc.to_status` encodes, without importing gRPC."""

from __future__ import annotations

import json
from typing import Final

from mesos_py import errors

TLS_REJECTED: Final = (
    "it rejected the TLS connection; gRPC needs a client certificate from an authority "
    "that the server trusts, and a token is not enough (see MESOS_PY_IDENTITY)"
)

# Constructor arguments of the error classes that do not take a plain message.
_PARTS: Final[dict[type[errors.MesosPyError], tuple[str, ...]]] = {
    errors.InvalidValue: ("field", "value", "reason"),
    errors.InvalidResources: ("field", "value", "reason"),
    errors.NotFound: ("kind", "name", "reason"),
    errors.NotLeader: ("leader",),
    errors.Superseded: ("epoch", "newer"),
}


def decode_error(encoded: bytes, details: str) -> errors.MesosPyError | None:
    """Rebuild an exception from its ERROR_KEY metadata and its message."""
    # The metadata is untrusted. If it is malformed, the caller falls back to the status code.
    try:
        content = json.loads(encoded)
        cls, parts = _CLASS_BY_CODE[content["code"]], content["parts"]
        names = parts_of(cls)
        if names:
            return cls(*(parts[name] for name in names))
        return cls(details)
    except ValueError, TypeError, LookupError, RecursionError:
        return None


def parts_of(cls: type[errors.MesosPyError]) -> tuple[str, ...]:
    """Return the names of the constructor arguments that are sent for an error class."""
    return next((_PARTS[base] for base in cls.__mro__ if base in _PARTS), ())


def _classes_by_code(cls: type[errors.MesosPyError]) -> dict[str, type[errors.MesosPyError]]:
    classes: dict[str, type[errors.MesosPyError]] = {}
    for sub in cls.__subclasses__():
        classes.update(_classes_by_code(sub))
    # A subclass that inherits this code must not replace its base.
    classes[cls.code] = cls
    return classes


_CLASS_BY_CODE: Final = _classes_by_code(errors.MesosPyError)
