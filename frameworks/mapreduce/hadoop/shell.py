"""Dispatch of `hadoop fs` subcommands, with Hadoop's output and exit codes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from frameworks.mapreduce.client.streaming_options import take_generic_options
from frameworks.mapreduce.conf import DEFAULT_FS
from frameworks.mapreduce.data import files
from frameworks.mapreduce.hadoop import fs_list, fs_modify, fs_transfer
from frameworks.mapreduce.hadoop.arguments import (
    FAILED,
    USAGE_ERROR,
    Call,
    Command,
    PathError,
    Streams,
    UsageError,
    parse_args,
)
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import MesosPyError

_PUT: Final = ("-f", "-p", "-l", "-d", "-t=", "-q=")
_GET: Final = ("-f", "-p", "-ignoreCrc", "-crc", "-t=", "-q=")
_LS: Final = ("-C", "-d", "-h", "-q", "-R", "-t", "-S", "-r", "-u", "-e")
_DU: Final = ("-s", "-h", "-v", "-x")
_RM: Final = ("-f", "-r", "-R", "-skipTrash", "-safely")

COMMANDS: Final[Mapping[str, Command]] = {
    "-cat": Command("[-ignoreCrc] <src> ...", fs_transfer.cat, ("-ignoreCrc",)),
    "-copyFromLocal": Command("[-f] <localsrc> ... <dst>", fs_transfer.put, _PUT, 2),
    "-copyToLocal": Command("[-f] <src> ... <localdst>", fs_transfer.get, _GET),
    "-count": Command("[-h] [-v] <path> ...", fs_list.count, ("-h", "-v", "-q")),
    "-cp": Command("[-f] <src> ... <dst>", fs_modify.cp, ("-f", "-p", "-d"), 2),
    "-du": Command("[-s] [-h] [-v] <path> ...", fs_list.du, _DU, 0),
    "-dus": Command("<path> ...", fs_list.dus, _DU, 0),
    "-get": Command("[-f] <src> ... <localdst>", fs_transfer.get, _GET),
    "-getmerge": Command(
        "[-nl] [-skip-empty-file] <src> ... <localdst>",
        fs_transfer.getmerge,
        ("-nl", "-skip-empty-file"),
        2,
    ),
    "-head": Command("<file>", fs_transfer.head),
    "-ls": Command("[-C] [-d] [-h] [-R] [-t] [-S] [-r] [<path> ...]", fs_list.ls, _LS, 0),
    "-lsr": Command("[<path> ...]", fs_list.lsr, _LS, 0),
    "-mkdir": Command("[-p] <path> ...", fs_modify.mkdir, ("-p",)),
    "-moveFromLocal": Command("<localsrc> ... <dst>", fs_transfer.move_from_local, _PUT, 2),
    "-mv": Command("<src> ... <dst>", fs_modify.mv, (), 2),
    "-put": Command("[-f] <localsrc> ... <dst>", fs_transfer.put, _PUT, 2),
    "-rm": Command("[-f] [-r|-R] [-skipTrash] <src> ...", fs_modify.rm, _RM),
    "-rmdir": Command("<dir> ...", fs_modify.rmdir, ("--ignore-fail-on-non-empty",)),
    "-rmr": Command("<src> ...", fs_modify.rmr, _RM),
    "-stat": Command("[format] <path> ...", fs_list.stat),
    "-tail": Command("<file>", fs_transfer.tail),
    "-test": Command(
        "-[defszrw] <path>", fs_list.test, ("-d", "-e", "-f", "-s", "-z", "-r", "-w"), 1, 1
    ),
    "-text": Command("[-ignoreCrc] <src> ...", fs_transfer.text, ("-ignoreCrc",)),
    "-touchz": Command("<path> ...", fs_modify.touchz),
}


def run(argv: Sequence[str], conf: Mapping[str, str], streams: Streams) -> int:
    """Run one subcommand, such as `-ls -R DIR`, and return its exit code."""
    rest = list(argv)
    given = take_generic_options(rest)
    for unused in sorted(given.keys() - {DEFAULT_FS.name}):
        streams.print_error(f"WARN fs.FsShell: {unused} has no effect")
    conf = {**conf, **given}
    if not rest or rest[0] in ("-help", "-usage"):
        _help(rest[1:], streams)
        return 0 if rest else USAGE_ERROR
    name = rest.pop(0)
    command = COMMANDS.get(name)
    if command is None:
        hint = did_you_mean(name, COMMANDS, show=str)
        streams.print_error(f"{name.lstrip('-')}: Unknown command{hint}")
        return USAGE_ERROR
    return _call(name, command, rest, conf, streams)


def _call(
    name: str, command: Command, argv: Sequence[str], conf: Mapping[str, str], streams: Streams
) -> int:
    short = name.lstrip("-")
    try:
        flags, args = parse_args(command, argv)
        call = Call(short, flags, args, conf, streams)
        command.run(call)
        streams.stdout.flush()
    except UsageError as error:
        streams.print_error(f"{name}: {error}")
        streams.print_error(f"Usage: hadoop fs [generic options] {name} {command.usage}")
        return USAGE_ERROR
    except (PathError, MesosPyError) as error:
        streams.print_error(f"{short}: {error}")
        return FAILED
    except BrokenPipeError:
        return FAILED
    except OSError as error:
        streams.print_error(f"{short}: {error.filename or ''}: {error.strerror or error}")
        return FAILED
    except Exception as error:
        # Each fsspec backend has its own exception types.
        streams.print_error(f"{short}: {files.describe_error(error)}")
        return FAILED
    return call.code


def _help(names: Sequence[str], streams: Streams) -> None:
    for name, command in COMMANDS.items():
        if not names or name in names or name.lstrip("-") in names:
            streams.print(f"hadoop fs {name} {command.usage}")
