"""Four Hadoop Streaming programs, verified against equivalent shell pipelines.

    mesos-py local --agents 2 -- python -m examples.mapreduce_programs [DIRECTORY]
    python -m examples.mapreduce_programs --local 2 [DIRECTORY]

The programs are word count, inverted index, join and sort over the Python files in a directory
(default: the standard library). Each job's output is compared byte for byte with that of `cat input
| mapper | sort | reducer`.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import sysconfig
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from frameworks import mapreduce

# Emits each imported module with the file that imports it.
IMPORTS = r"""
/^(import|from) [a-z_]+/ {
    file = ENVIRON["mapreduce_map_input_file"]
    sub(".*/", "", file)
    print $2 "\timported by\t" file
}
"""
# Emits each module's line count under the same key, so that the reducer can join the two.
LENGTHS = r"""
{ lines++ }
END {
    file = ENVIRON["mapreduce_map_input_file"]
    sub(".*/", "", file)
    sub("[.]py$", "", file)
    print file "\t lines\t" lines
}
"""
JOINED = r"""
BEGIN { FS = OFS = "\t" }
$2 == " lines" { module = $1; lines = $3; next }
$1 == module { print $3, module, lines }
"""
POSTINGS = r"""
{
    file = ENVIRON["mapreduce_map_input_file"]
    sub(".*/", "", file)
    count = split($0, words, /[^A-Za-z_]+/)
    for (i = 1; i <= count; i++) if (words[i] != "") seen[words[i]] = 1
}
END { for (word in seen) print word "\t" file }
"""
INDEX = r"""
BEGIN { FS = "\t" }
$1 != word { if (NR > 1) print line; word = $1; line = word "\t" $2; next }
{ line = line "," $2 }
END { if (NR) print line }
"""


@dataclass(frozen=True)
class Program:
    """A streaming job; the mapper runs once per file, with the file name in its environment."""

    name: str
    mapper: str
    reducer: str


def awk(program: str) -> str:
    return f"awk {shlex.quote(program)}"


def both(one: str, other: str) -> str:
    """Return a command that runs two programs on the same input."""
    script = f'input=$(mktemp); cat > "$input"; {one} < "$input"; {other} < "$input"; rm "$input"'
    return f"sh -c {shlex.quote(script)}"


PROGRAMS = (
    Program("word count", "tr -cs A-Za-z_ '\\n'", "uniq -c"),
    Program("inverted index", awk(POSTINGS), awk(INDEX)),
    Program("join", both(awk(IMPORTS), awk(LENGTHS)), awk(JOINED)),
    Program("sort", "cat", "cat"),
)


def as_pipeline(program: Program, files: list[Path]) -> bytes:
    """Run the program as a shell pipeline and return its output."""
    mapped = b""
    for file in files:
        env = {**os.environ, "mapreduce_map_input_file": f"file://{file}"}
        with file.open("rb") as lines:
            mapped += subprocess.check_output(shlex.split(program.mapper), stdin=lines, env=env)
    env = {**os.environ, "LC_ALL": "C"}
    ordered = subprocess.run(["sort"], input=mapped, env=env, check=True, stdout=subprocess.PIPE)
    reduced = subprocess.run(
        shlex.split(program.reducer), input=ordered.stdout, check=True, stdout=subprocess.PIPE
    )
    return reduced.stdout


def as_job(program: Program, files: list[Path], output: Path, where: dict[str, Any]) -> bytes:
    """Run the program as a MapReduce job with one reducer and return its output."""
    mapreduce.run(
        name=program.name,
        mapper=program.mapper,
        reducer=program.reducer,
        inputs=[str(file) for file in files],
        output=str(output),
        # Use one map per file, because the mappers read the file name from the environment.
        conf={"mesos.input.combine": "false", "mapreduce.map.cpu.vcores": 0.5},
        **where,
    )
    return (output / "part-00000").read_bytes()


def main() -> int:
    """Run all programs and return 0 if every job matches its pipeline."""
    parser = argparse.ArgumentParser(description="Streaming programs, compared with pipelines.")
    parser.add_argument(
        "--local", type=int, help="number of local processes to use instead of a cluster"
    )
    parser.add_argument("--files", type=int, default=20, help="maximum number of input files")
    parser.add_argument("directory", nargs="?", default=sysconfig.get_path("stdlib"))
    args = parser.parse_args()
    found = sorted(Path(args.directory).absolute().glob("*.py"))
    files = [file for file in found if file.name[0] not in "_."][: args.files]
    where = {"local": args.local} if args.local else {}
    different = 0
    with tempfile.TemporaryDirectory() as scratch:
        # Agents may run tasks as other users.
        Path(scratch).chmod(0o755)
        for number, program in enumerate(PROGRAMS):
            job = as_job(program, files, Path(scratch, f"out-{number}"), where)
            same = job == as_pipeline(program, files)
            different += not same
            lines = job.count(b"\n")
            print(f"{program.name:<15} {lines:>7,} lines  {'same' if same else 'DIFFERENT'}")
    return 1 if different else 0


if __name__ == "__main__":
    sys.exit(main())
