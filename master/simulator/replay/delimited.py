"""Split delimited text into rows, skipping the title and comment lines of exported files."""

from __future__ import annotations

import csv
import io
import re
import unicodedata
from collections import Counter
from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from itertools import islice, takewhile
from typing import Final

from mesos_py.errors import InvalidValue

HEADER_LINES: Final = 100
_DELIMITERS: Final = ",;\t|"
_COMMENTS: Final = ("#", "//")
# Excel may name the delimiter in the first line.
_NAMED_DELIMITER: Final = re.compile(r'"?sep=([,;\t|])"?\n', re.IGNORECASE)


def key_of(name: str) -> str:
    """Normalize a column name by lowercasing it and removing word separators."""
    return re.sub(r"[\s_-]", "", unicodedata.normalize("NFC", name).lower())


@dataclass(frozen=True)
class Table:
    """A delimited text file, such as CSV.

    Attributes:
        number: The line number of the header, or of the first row if there is no header.
        first: The cells of that line.
    """

    name: str
    text: str
    delimiter: str
    number: int
    first: list[str]
    has_header: bool

    @property
    def where(self) -> str:
        return f"{self.name} line {self.number}"

    @property
    def keys(self) -> list[str]:
        return [key_of(cell) if self.has_header else "" for cell in self.first]

    def rows(self, notes: Counter[str], *, raw: bool = False) -> Iterator[tuple[str, list[str]]]:
        """Yield each row's location, for error messages, and its cells.

        With `raw`, quotation marks are ordinary text unless the header contains one.
        """
        lines = enumerate(io.StringIO(self.text), start=1)
        for _, line in islice(lines, self.number - 1):
            if line.strip(f"{_DELIMITERS} \n") and not _NAMED_DELIMITER.match(line):
                notes["skipped title and comment lines"] += 1
        if self.has_header and '"' in next(lines)[1]:
            raw = False
        for number, line in lines:
            if self._is_comment(line):
                notes["skipped title and comment lines"] += 1
                continue
            where = f"{self.name} line {number}"
            if raw or '"' not in line:
                cells = line.split(self.delimiter)
            else:
                cells = self._quoted(where, line, lines)
            cells = [cell.strip() for cell in cells]
            if self.has_header and cells == self.first:
                notes["skipped repeated headers"] += 1
            elif any(cells):
                yield where, cells

    def _is_comment(self, line: str) -> bool:
        if not line.lstrip().startswith(_COMMENTS):
            return False
        # A line such as "#12,..." may be a data row that starts with an ID. Treat the line as data
        # if it has all cells, unless the first column is the submit time.
        is_full = line.count(self.delimiter) >= len(self.first) - 1
        return not is_full or line.startswith(("# ", "// ")) or self.keys[0].startswith("submi")

    def _quoted(self, where: str, line: str, rest: Iterator[tuple[int, str]]) -> list[str]:
        def lines() -> Iterator[str]:
            yield line
            for _, following in rest:
                yield following

        reader = csv.reader(lines(), delimiter=self.delimiter, skipinitialspace=True, strict=True)
        # A cell that lists a job's nodes can exceed the csv module's default field size limit.
        limit = csv.field_size_limit(len(self.text))
        try:
            return next(reader)
        except csv.Error as error:
            raise InvalidValue(where, "", f"invalid CSV: {error}") from None
        finally:
            csv.field_size_limit(limit)


def find_table(name: str, text: str, known: Collection[str]) -> Table:
    """Detect the delimiter and the header, which is the first line with the most `known` names."""
    named = _NAMED_DELIMITER.match(text)
    found = []
    for number, line in enumerate(text.split("\n", HEADER_LINES)[:HEADER_LINES], start=1):
        is_plain = not line.lstrip().startswith((*_COMMENTS, "; "))
        # NumPy writes the header as a comment.
        start = line.removeprefix("# ")[: csv.field_size_limit()]
        for delimiter in named[1] if named else _DELIMITERS:
            row = next(csv.reader([start], delimiter=delimiter, skipinitialspace=True), [])
            cells = [cell.strip() for cell in row]
            if cells and key_of(cells[0].lstrip("#")) in known:
                cells[0] = cells[0].lstrip("#")
            matches = len({key for key in map(key_of, cells) if key in known})
            has_header = matches > 1
            size = matches if has_header else len(cells) * (sum(map(bool, cells)) > 1)
            table = Table(name, text, delimiter, number, cells, has_header)
            found.append(((has_header, is_plain, size), table))
    best = max(found, key=lambda each: each[0])[1]
    if best.has_header:
        return best
    # No known header was found, so `best` is just the widest row. Consider narrower rows too,
    # because a row may omit its last cells.
    rows = [t for (_, plain, n), t in found if plain and n > 2 and t.delimiter == best.delimiter]
    rows = rows or [best]
    # The data starts at the first row that has a number. The lines above may include a title, so
    # take the line with the most non-empty cells as the header.
    above = list(takewhile(lambda t: not any(cell[:1].isdigit() for cell in t.first), rows))
    if not above:
        return rows[0]
    return replace(max(above, key=lambda t: sum(map(bool, t.first))), has_header=True)
