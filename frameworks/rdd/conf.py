"""`SparkConf`, the configuration of a SparkContext."""

from __future__ import annotations

import os
from collections.abc import Iterable

from frameworks.rdd import submission
from mesos_py.errors import InvalidValue


class SparkConf:
    """Spark properties as string key-value pairs. Setters return `self` for chaining.

    Args:
        loadDefaults: Start with the properties passed to `mesos-py rdd submit`.
    """

    def __init__(self, loadDefaults: bool = True) -> None:
        self._values = submission.defaults(os.environ) if loadDefaults else {}

    def contains(self, key: str) -> bool:
        """Return whether the property `key` is set."""
        return key in self._values

    def set(self, key: str, value: object) -> SparkConf:
        """Set a property to `str(value)`. Raises InvalidValue if `key` is empty."""
        if not key:
            raise InvalidValue("key", key, "must not be empty")
        self._values[key] = str(value)
        return self

    def setIfMissing(self, key: str, value: object) -> SparkConf:
        """Set a property unless it already has a value."""
        return self if key in self._values else self.set(key, value)

    def setMaster(self, value: str) -> SparkConf:
        """Set the master: `local[N]`, `HOST:PORT` or a `zk://` URL."""
        return self.set("spark.master", value)

    def setAppName(self, value: str) -> SparkConf:
        """Set the application name."""
        return self.set("spark.app.name", value)

    def setSparkHome(self, value: str) -> SparkConf:
        """Set `spark.home`, which is accepted for compatibility."""
        return self.set("spark.home", value)

    def setExecutorEnv(
        self,
        key: str | None = None,
        value: str | None = None,
        pairs: Iterable[tuple[str, str]] | None = None,
    ) -> SparkConf:
        """Set one executor environment variable, or several with `pairs`.

        Raises ValueError unless exactly one of `key` and `pairs` is given.
        """
        if (key is not None) == (pairs is not None):
            raise ValueError("Either pass one key-value pair or a list of pairs")
        for name, text in pairs if pairs is not None else [(key, value)]:
            self.set(f"spark.executorEnv.{name}", text)
        return self

    def setAll(self, pairs: Iterable[tuple[str, object]]) -> SparkConf:
        """Set several properties from (key, value) pairs."""
        for key, value in pairs:
            self.set(key, value)
        return self

    def get(self, key: str, defaultValue: str | None = None) -> str | None:
        """Return a property's value, or `defaultValue` if it is not set."""
        return self._values.get(key, defaultValue)

    def getAll(self) -> list[tuple[str, str]]:
        """Return all properties as (key, value) pairs."""
        return list(self._values.items())

    def toDebugString(self) -> str:
        """Return the properties as sorted `key=value` lines."""
        return "\n".join(sorted(f"{key}={value}" for key, value in self._values.items()))

    def number(self, key: str, default: int, least: int = 1) -> int:
        """Return an integer property. Raises InvalidValue if it is malformed or below `least`."""
        text = self._values.get(key)
        if text is None:
            return default
        try:
            number = int(text)
        except ValueError:
            raise InvalidValue(key, text, "must be an integer") from None
        if number < least:
            raise InvalidValue(key, text, f"must be {least} or more")
        return number
