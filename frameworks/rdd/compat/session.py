"""`pyspark.sql.SparkSession`, as an entry point to the RDD API."""

from __future__ import annotations

import threading
from collections.abc import Mapping
from typing import Any, ClassVar, Final

from frameworks.rdd import properties, validation
from frameworks.rdd.api.context import SparkContext
from frameworks.rdd.compat.dataframe import DataFrameReader, PartialApi
from frameworks.rdd.conf import SparkConf
from mesos_py.errors import InvalidValue

_REQUIRED: Final = object()
_LOCK: Final = threading.Lock()


class Builder(PartialApi):
    def __init__(self) -> None:
        self._options: dict[str, str] = {}

    def config(
        self,
        key: str | None = None,
        value: object = None,
        conf: SparkConf | None = None,
        *,
        map: Mapping[str, object] | None = None,
    ) -> Builder:
        if conf is not None:
            map = dict(conf.getAll())
        elif map is None:
            if not isinstance(key, str):
                raise InvalidValue("key", key, "must be a property name; use conf= or map=")
            map = {key: value}
        self._options |= {name: _text(each) for name, each in map.items() if each is not None}
        return self

    def master(self, master: str) -> Builder:
        return self.config(properties.MASTER.name, master)

    def appName(self, name: str) -> Builder:
        return self.config(properties.APP_NAME.name, name)

    def getOrCreate(self) -> SparkSession:
        """Return the active session, or start one."""
        with _LOCK:
            context = SparkContext.getOrCreate(SparkConf().setAll(self._options.items()))
            session = SparkSession.getActiveSession() or SparkSession(context)
            session.conf._values |= {
                name: value for name, value in self._options.items() if not properties.is_used(name)
            }
            return session


class _NewBuilder:
    def __get__(self, instance: object, owner: type) -> Builder:
        return Builder()


class SparkSession(PartialApi):
    Builder = Builder
    builder = _NewBuilder()
    _latest: ClassVar[SparkSession | None] = None

    def __init__(self, sparkContext: SparkContext) -> None:
        self.sparkContext = self._sc = sparkContext
        self.conf = RuntimeConfig(dict(sparkContext.conf.getAll()))
        SparkSession._latest = self

    @classmethod
    def getActiveSession(cls) -> SparkSession | None:
        latest = cls._latest
        return latest if latest is not None and latest._sc is SparkContext.active() else None

    @classmethod
    def active(cls) -> SparkSession:
        if (session := cls.getActiveSession()) is None:
            raise RuntimeError("there is no active SparkSession")
        return session

    @property
    def version(self) -> str:
        return self.sparkContext.version

    @property
    def read(self) -> DataFrameReader:
        return DataFrameReader(self.sparkContext)

    def stop(self) -> None:
        self.sparkContext.stop()

    def __enter__(self) -> SparkSession:
        return self

    def __exit__(self, *exc: object) -> None:
        self.stop()


class RuntimeConfig(PartialApi):
    """`spark.conf`.  The engine's own properties are fixed when the context starts."""

    def __init__(self, values: dict[str, str]) -> None:
        self._values = values

    def get(self, key: str, default: Any = _REQUIRED) -> Any:
        if key not in self._values and default is _REQUIRED:
            raise InvalidValue("key", key, "is not set")
        return self._values.get(key, default)

    def set(self, key: str, value: object) -> None:
        if properties.is_used(key):
            raise InvalidValue("key", key, "cannot be changed after the context has started")
        validation.check_and_report({key: _text(value)})
        self._values[key] = _text(value)

    @property
    def getAll(self) -> dict[str, str]:
        return dict(self._values)


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)
