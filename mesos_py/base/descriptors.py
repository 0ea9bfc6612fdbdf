"""Field descriptor queries that work with protobuf 5, 6 and 7.

Protobuf 6 added `is_repeated` and `is_required`; protobuf 7 removed `label`.
"""

from typing import Any


def is_repeated(field: Any) -> bool:
    """Return whether a field is repeated or a map."""
    repeated = getattr(field, "is_repeated", None)
    return bool(field.label == field.LABEL_REPEATED if repeated is None else repeated)


def is_required(field: Any) -> bool:
    """Return whether a field is required (proto2)."""
    required = getattr(field, "is_required", None)
    return bool(field.label == field.LABEL_REQUIRED if required is None else required)
