"""The task program of stdlib_census.py, which prints statistics of Python files.

    python census_count.py FILE ...

The output is `{"FILE": [lines, bytes, definitions], ...}`. Only the standard library is needed.
"""

import json
import re
import sys
from collections.abc import Iterable
from pathlib import Path

# Matches a function or class definition at any indentation.
_DEFINITION = re.compile(rb"^[ \t]*(?:async[ \t]+def|def|class)[ \t]+[^\W\d]", re.MULTILINE)


def count(file: str) -> tuple[int, int, int]:
    """Return the number of lines, bytes and definitions in a file."""
    data = Path(file).read_bytes()
    lines = data.count(b"\n") + (not data.endswith(b"\n") and bool(data))
    return lines, len(data), len(_DEFINITION.findall(data))


def count_all(files: Iterable[str]) -> dict[str, tuple[int, int, int]]:
    """Return the counts for each file, keyed by path."""
    return {file: count(file) for file in files}


if __name__ == "__main__":
    json.dump(count_all(sys.argv[1:]), sys.stdout)
