"""`spark.read.text(...).rdd`: the only part of the DataFrame API that is supported."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NoReturn

from frameworks.common.properties import Property
from frameworks.rdd.compat.row import Row, named_row
from frameworks.rdd.compute import file_input, paths
from frameworks.rdd.errors import Unsupported, unsupported
from mesos_py.config import types

if TYPE_CHECKING:
    from frameworks.rdd.api.context import SparkContext
    from frameworks.rdd.api.rdd import RDD

_COLUMNS: Final = ["value"]
_WHOLETEXT: Final = Property("wholetext", types.boolean, False, "One row per file")
# Spark's defaults for spark.sql.files.maxPartitionBytes and openCostInBytes.
_MAX_PARTITION_BYTES: Final = 128 << 20
_OPEN_COST_BYTES: Final = 4 << 20


class PartialApi:
    """A PySpark class whose missing attributes raise an explanation."""

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> NoReturn:
            raise Unsupported(unsupported(f"{type(self).__name__}.{name}"))


class DataFrame(PartialApi):
    """Rows with one column, `value`."""

    def __init__(self, rdd: RDD[Row]) -> None:
        self.rdd = rdd
        self.columns = list(_COLUMNS)

    def cache(self) -> DataFrame:
        self.rdd.cache()
        return self

    def collect(self) -> list[Row]:
        return self.rdd.collect()

    def count(self) -> int:
        return self.rdd.count()

    def take(self, num: int) -> list[Row]:
        return self.rdd.take(num)

    def first(self) -> Row | None:
        return next(iter(self.take(1)), None)

    def __getitem__(self, item: object) -> NoReturn:
        raise Unsupported(unsupported(f"DataFrame[{item!r}]"))


class DataFrameReader(PartialApi):
    def __init__(self, context: SparkContext) -> None:
        self._context = context
        self._format = "parquet"  # Spark's default
        self._whole = False

    def format(self, source: str) -> DataFrameReader:
        self._format = source
        return self

    def option(self, key: str, value: object) -> DataFrameReader:
        if value is not None:
            if key.lower() != _WHOLETEXT.name:
                raise Unsupported(unsupported(f"the read option {key!r}"))
            self._whole = _WHOLETEXT.of({_WHOLETEXT.name: str(value)})
        return self

    def options(self, **options: object) -> DataFrameReader:
        for key, value in options.items():
            self.option(key, value)
        return self

    def text(
        self, paths: str | Sequence[str], wholetext: bool = False, **options: Any
    ) -> DataFrame:
        """Read a row per line, or per file with `wholetext`."""
        return self.load(paths, "text", wholetext=wholetext, **options)

    def load(
        self, path: str | Sequence[str], format: str | None = None, **options: Any
    ) -> DataFrame:
        if (source := format or self._format).lower() != "text":
            raise Unsupported(unsupported(f"the format {source!r}"))
        self.options(**options)
        given = path if isinstance(path, list | tuple) else [str(path)]
        files = [
            file
            for each in given
            for file in paths.expand(each, skip_directories=True)
            if file.size
        ]
        pieces = _partitions(files, self._context.defaultParallelism, self._whole)
        return DataFrame(self._context._file_rdd(pieces, _file_rows if self._whole else _line_rows))


def _partitions(
    files: Sequence[paths.File], slots: int, whole: bool
) -> list[list[file_input.FileSplit]]:
    """Split large files and pack small ones, largest first, so that rows have Spark's order."""
    per_slot = sum(file.size + _OPEN_COST_BYTES for file in files) // slots
    limit = min(max(per_slot, _OPEN_COST_BYTES), _MAX_PARTITION_BYTES)
    pieces = []
    for file in files:
        step = file.size if whole or paths.is_compressed(file.url) else limit
        for begin in range(0, file.size, step):
            pieces.append(file_input.FileSplit(file.url, begin, min(begin + step, file.size)))
    partitions: list[list[file_input.FileSplit]] = []
    free = 0
    for piece in sorted(pieces, key=lambda each: each.begin - each.end):
        if piece.end - piece.begin > free:
            partitions.append([])
            free = limit
        partitions[-1].append(piece)
        free -= piece.end - piece.begin + _OPEN_COST_BYTES
    return partitions


def _line_rows(piece: file_input.FileSplit) -> Iterator[Row]:
    return (named_row(_COLUMNS, (line,)) for line in file_input.read_text(piece))


def _file_rows(piece: file_input.FileSplit) -> Iterator[Row]:
    return (named_row(_COLUMNS, (text,)) for _, text in file_input.read_whole_text(piece))
