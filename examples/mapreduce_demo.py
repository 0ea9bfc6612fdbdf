"""A MapReduce word count of the Python standard library.

    mesos-py local --agents 3 -- python -m examples.mapreduce_demo

The job consists of a mapper that yields the words of a line and a reducer that sums each word's
counts. The framework splits the input, schedules the tasks, and sorts and shuffles the data. The
output is verified against a local count.
"""

from __future__ import annotations

import re
import sys
import sysconfig
import tempfile
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path

from rich.console import Console
from rich.table import Table

from frameworks.mapreduce import api as mapreduce
from mesos_py import MesosPyError

SHOWN = 8


def words(line: str) -> Iterator[tuple[str, int]]:
    """Map a line to (word, 1) pairs."""
    for word in re.findall(r"[a-z_]+", line.lower()):
        yield word, 1


def total(word: str, counts: Iterable[int]) -> Iterator[tuple[str, int]]:
    """Sum a word's counts; used as both combiner and reducer."""
    yield word, sum(counts)


def count_locally(files: Iterable[Path]) -> Counter[str]:
    """Count the words in this process, to verify the job's output."""
    found: Counter[str] = Counter()
    for file in files:
        with file.open(encoding="utf-8", errors="surrogateescape", newline="\n") as lines:
            for line in lines:
                found.update(word for word, _ in words(line))
    return found


def read(output: Path) -> Counter[str]:
    found: Counter[str] = Counter()
    for part in sorted(output.glob("part-*")):
        for line in part.read_text(encoding="utf-8").splitlines():
            word, count = line.split("\t")
            found[word] += int(count)
    return found


def main() -> None:
    """Run the job, print the most frequent words and verify the result."""
    console = Console()
    library = Path(sysconfig.get_path("stdlib"))
    # Like Hadoop, MapReduce skips files whose names start with an underscore.
    files = sorted(file for file in library.glob("*.py") if not file.name.startswith("_"))
    with tempfile.TemporaryDirectory() as directory:
        output = Path(directory, "counts")
        start_s = time.monotonic()
        done = mapreduce.run(
            mapper=words,
            combiner=total,
            reducer=total,
            inputs=f"{library}/*.py",
            output=str(output),
            reduces=3,
            conf={
                "mesos.input.combine": "true",
                "mapreduce.job.maps": "9",
                "mapreduce.map.cpu.vcores": "0.5",
                "mapreduce.map.memory.mb": "64",
                "mapreduce.reduce.cpu.vcores": "0.5",
                "mapreduce.reduce.memory.mb": "64",
            },
        )
        seconds = time.monotonic() - start_s
        found = read(output)
    table = Table(title=f"Most frequent words in {len(files)} files", title_justify="left")
    table.add_column("word")
    table.add_column("times", justify="right")
    for word, count in sorted(found.items(), key=lambda item: (-item[1], item[0]))[:SHOWN]:
        table.add_row(word, f"{count:,}")
    console.print(table)
    same = found == count_locally(files)
    console.print(
        f"{done.maps.total} maps and {done.reduces.total} reduces took {seconds:.1f} s; "
        f"{len(found):,} words, {'matching' if same else 'DIFFERENT from'} a local count"
    )
    if not same:
        sys.exit(1)


if __name__ == "__main__":
    try:
        main()
    except MesosPyError as error:
        sys.exit(f"mapreduce_demo: {error.message}")
