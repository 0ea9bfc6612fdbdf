"""Argument parsing and error reporting for `hadoop fs` subcommands."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, BinaryIO, Final, TextIO

if TYPE_CHECKING:
    from frameworks.mapreduce.hadoop.paths import FsPath

FAILED: Final = 1
USAGE_ERROR: Final = 255
NO_SUCH_FILE: Final = "No such file or directory"


class UsageError(Exception):
    """Error raised for invalid subcommand arguments."""


class PathError(Exception):
    """Error for a single path. The command continues with its other paths."""

    def __init__(self, path: str, reason: str) -> None:
        super().__init__(f"`{path}': {reason}")


@dataclass(frozen=True, slots=True)
class Streams:
    """The standard streams, which tests can replace."""

    stdin: BinaryIO
    stdout: BinaryIO
    stderr: TextIO

    def print(self, line: str) -> None:
        """Write a line to stdout."""
        self.stdout.write(line.encode(errors="surrogateescape") + b"\n")

    def print_error(self, line: str) -> None:
        """Write a line to stderr and flush it."""
        self.stderr.write(f"{line}\n")
        self.stderr.flush()


class Call:
    """One invocation of a subcommand, with its arguments and exit code."""

    def __init__(
        self,
        name: str,
        flags: Mapping[str, str],
        args: Sequence[str],
        conf: Mapping[str, str],
        streams: Streams,
    ) -> None:
        self.name = name
        self.flags = flags
        self.args = args
        self.conf = conf
        self.streams = streams
        self.code = 0

    def print(self, line: str) -> None:
        self.streams.print(line)

    def failed(self, error: object) -> None:
        """Print an error and set the exit code to 1, without stopping the command."""
        self.streams.print_error(f"{self.name}: {error}")
        self.code = FAILED

    def each(self, action: Callable[[FsPath], None], args: Sequence[str] | None = None) -> None:
        """Apply `action` to every path that the arguments match, reporting those with no match."""
        for entry in self.paths(args):
            self.guarded(lambda entry=entry: action(entry), entry.shown)  # type: ignore[misc]

    def paths(self, args: Sequence[str] | None = None) -> Iterator[FsPath]:
        # Imported late so that `main` can load and report a missing extra.
        from frameworks.mapreduce.hadoop.paths import expand

        for text in self.args if args is None else args:
            found = expand(text, self.conf)
            if not found:
                self.failed(PathError(text, NO_SUCH_FILE))
            yield from found

    def guarded(self, action: Callable[[], None], shown: str) -> None:
        """Run `action`, reporting file errors so that the remaining paths are still processed."""
        try:
            action()
        except PathError as error:
            self.failed(error)
        except FileNotFoundError:
            self.failed(PathError(shown, NO_SUCH_FILE))
        except (FileExistsError, IsADirectoryError, NotADirectoryError, PermissionError) as error:
            self.failed(PathError(shown, error.strerror or str(error)))
        except BrokenPipeError:
            raise
        except OSError as error:
            self.failed(f"{shown}: {error.strerror or error}")


@dataclass(frozen=True, slots=True)
class Command:
    """A subcommand's definition. `takes` lists its flags; those with a value end in "="."""

    usage: str
    run: Callable[[Call], None]
    takes: tuple[str, ...] = ()
    min_args: int = 1
    max_args: int = 1_000_000


def parse_args(command: Command, argv: Sequence[str]) -> tuple[dict[str, str], list[str]]:
    """Split arguments into flags and paths. Raises UsageError."""
    flags: dict[str, str] = {}
    rest = list(argv)
    while rest and rest[0].startswith("-") and len(rest[0]) > 1:
        arg = rest.pop(0)
        if arg == "--":
            break
        if arg in command.takes:
            flags[arg] = ""
        elif f"{arg}=" in command.takes and rest:
            flags[arg] = rest.pop(0)
        else:
            raise UsageError(f"Illegal option {arg}")
    if len(rest) < command.min_args:
        raise UsageError(f"Not enough arguments: expected {command.min_args} but got {len(rest)}")
    if len(rest) > command.max_args:
        raise UsageError(f"Too many arguments: expected {command.max_args} but got {len(rest)}")
    return flags, rest
