"""`pyspark.sql.Row`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, NoReturn


class Row(tuple[Any, ...]):
    """A tuple with named fields: `Row(name="a", age=1)` or `Row("name", "age")("a", 1)`."""

    def __new__(cls, /, *values: Any, **named: Any) -> Row:
        if values and named:
            raise ValueError("Row takes either positional or keyword arguments, not both")
        return named_row(list(named), named.values()) if named else super().__new__(cls, values)

    @property
    def _names(self) -> Sequence[str]:
        names: Sequence[str] = vars(self).get("__fields__", ())
        return names

    def asDict(self, recursive: bool = False) -> dict[str, Any]:
        """Convert to a dict; with `recursive`, nested rows too."""
        if not self._names:
            raise TypeError(f"{self!r} has no field names")
        return dict(zip(self._names, map(_to_dicts, self) if recursive else self, strict=False))

    def __call__(self, *values: Any) -> Row:
        if len(values) > len(self):
            raise ValueError(f"{self!r} has {len(self)} fields but got {len(values)} values")
        return named_row(list(self), values)

    def __contains__(self, item: object) -> bool:
        return item in (self._names or tuple(self))

    def __getitem__(self, item: Any) -> Any:
        if not isinstance(item, str):
            return tuple.__getitem__(self, item)
        if item not in self._names:
            raise ValueError(f"Row has no field {item!r}")
        return self[self._names.index(item)]

    def __getattr__(self, name: str) -> Any:
        try:
            return self[name]
        except ValueError, IndexError:
            raise AttributeError(f"Row has no field {name!r}") from None

    def __setattr__(self, name: str, value: object) -> NoReturn:
        raise RuntimeError("Row is read-only")

    def __reduce__(self) -> tuple[Any, ...]:
        return (named_row, (self._names, tuple(self))) if self._names else (Row, tuple(self))

    def __repr__(self) -> str:
        if not self._names:
            return f"<Row({', '.join(map(repr, self))})>"
        fields = (f"{name}={value!r}" for name, value in zip(self._names, self, strict=False))
        return f"Row({', '.join(fields)})"


def named_row(names: Sequence[str], values: Iterable[Any]) -> Row:
    row = tuple.__new__(Row, values)
    vars(row)["__fields__"] = names
    return row


def _to_dicts(value: Any) -> Any:
    match value:
        case Row():
            return value.asDict(True)
        case list():
            return list(map(_to_dicts, value))
        case dict():
            return dict(zip(value, map(_to_dicts, value.values()), strict=True))
    return value
