"""The `hadoop` command (console script `mesos-py-hadoop`)."""

from __future__ import annotations

import io
import os
import sys
from collections.abc import Sequence
from typing import Final, NoReturn

from frameworks.mapreduce.extra import explain_missing_extra
from frameworks.mapreduce.hadoop.arguments import FAILED, USAGE_ERROR, Streams
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs
from mesos_py.version import VERSION

# The emulated version. Tools choose their options based on it.
HADOOP_VERSION: Final = "3.3.6"
_USAGE: Final = """\
Usage: hadoop COMMAND [options]
  fs, dfs     run a file system command: hadoop fs -help
  jar         run a streaming job: hadoop jar hadoop-streaming.jar -help
  version     print the version
Provided by mesos-py. Choose where jobs run with MESOS_PY_MAPREDUCE_TRACKER, MESOS_PY_MASTER or
MESOS_PY_MAPREDUCE_LOCAL=N (no cluster). MESOS_PY_MAPREDUCE_FS sets the root of hdfs:///."""


def main() -> NoReturn:
    """Run the command given in `sys.argv` and exit."""
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    logs.setup("error")
    # Pass non-UTF-8 file names through unchanged.
    stderr = io.TextIOWrapper(sys.stderr.buffer, "utf-8", "surrogateescape")
    streams = Streams(sys.stdin.buffer, sys.stdout.buffer, stderr)
    sys.exit(run(sys.argv[1:], streams))


def run(argv: Sequence[str], streams: Streams) -> int:
    """Run one `hadoop` command and return its exit code."""
    if not argv or argv[0] in ("-h", "--help", "-help", "help"):
        streams.print(_USAGE)
        streams.stdout.flush()
        return 0 if argv else USAGE_ERROR
    command, *rest = argv
    try:
        with explain_missing_extra():
            return _run(command, rest, streams)
    except KeyboardInterrupt:
        return 130
    except BrokenPipeError:
        # Imported lazily to keep start-up fast.
        from mesos_py.cli.output import discard_stdout

        discard_stdout()
        return FAILED
    except (MesosPyError, OSError, UnicodeError) as error:
        streams.print_error(f"hadoop: {error}")
        return FAILED


def _run(command: str, rest: list[str], streams: Streams) -> int:
    # Import lazily: tools run many short commands, so start-up time matters.
    if command in ("fs", "dfs"):
        from frameworks.mapreduce.hadoop import shell

        return shell.run(rest, {}, streams)
    if command == "jar":
        from frameworks.mapreduce.hadoop import streamjob

        return streamjob.run(rest, streams)
    if command == "version":
        streams.print(f"Hadoop {HADOOP_VERSION}")
        streams.print(f"Emulated by mesos-py {VERSION}.")
        streams.stdout.flush()
        return 0
    hint = did_you_mean(command, ("fs", "dfs", "jar", "version"), show=str)
    streams.print_error(f"hadoop: {command}: unknown command{hint}")
    streams.print_error(_USAGE)
    return USAGE_ERROR
