"""Typed configuration properties, shared by MapReduce jobs and `SparkConf`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from mesos_py.config.types import Kind
from mesos_py.errors import InvalidValue


@dataclass(frozen=True, slots=True)
class Property[T]:
    """A named setting with a type, a default and help text.

    Attributes:
        check: Validates the parsed value; raises ValueError with the reason.
        old: Deprecated names of the property.
    """

    name: str
    kind: Kind[T]
    default: T
    help: str
    check: Callable[[T], None] | None = None
    old: tuple[str, ...] = ()

    def of(self, conf: Mapping[str, str]) -> T:
        """Return this property's value in `conf`, or the default. Raises InvalidValue."""
        text = conf.get(self.name)
        return self.default if text is None else self.parse(self.name, text)

    def parse(self, field: str, text: str) -> T:
        """Parse and validate `text`. Raises InvalidValue naming `field` and the value."""
        try:
            value = self.kind.parse(text)
            if self.check is not None:
                self.check(value)
        except InvalidValue as error:
            raise InvalidValue(field, text, error.reason) from None
        except ValueError as error:
            raise InvalidValue(field, text, self.kind.explain(error)) from None
        return value
