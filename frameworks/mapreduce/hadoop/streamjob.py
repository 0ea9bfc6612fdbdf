"""The `hadoop jar hadoop-streaming.jar` command, which runs a job with Hadoop-style logging."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath
from typing import Final

from frameworks.mapreduce import api, conf
from frameworks.mapreduce.client import Target, from_environment, streaming_options, submission
from frameworks.mapreduce.client.streaming_options import HelpWanted, Options
from frameworks.mapreduce.client.watch import interrupts, watch
from frameworks.mapreduce.hadoop.arguments import FAILED, WRONG_USAGE, Streams
from frameworks.mapreduce.hadoop.log4j import Log
from frameworks.mapreduce.hadoop.paths import qualified
from frameworks.mapreduce.hadoop.tasklogs import TaskLogs
from mesos_py.errors import InvalidValue, MesosPyError

HOME_VARIABLE: Final = "MESOS_PY_HADOOP_HOME"
_STREAMING: Final = re.compile(r".*streaming.*\.jar", re.IGNORECASE)
_MAIN_CLASS: Final = re.compile(r"(?:\w+\.)*HadoopStreaming|(?:\w+\.)*StreamJob")


def run(words: Sequence[str], streams: Streams) -> int:
    """Run `hadoop jar` with a jar path and its arguments, and return the exit code."""
    if not words:
        streams.complain("Usage: hadoop jar <streaming jar> [options]")
        return WRONG_USAGE
    jar, *rest = words
    if not _STREAMING.fullmatch(PurePath(jar).name):
        if not Path(jar).is_file():
            streams.complain(f"Not a valid JAR: {jar}")
        else:
            streams.complain(f"{jar}: only streaming jars can be run: Java is not supported")
        return WRONG_USAGE
    if rest and _MAIN_CLASS.fullmatch(rest[0]):
        del rest[0]
    log = Log(_writer(streams), "", None)
    try:
        options = streaming_options.parse(rest)
        return _run(options, streams)
    except HelpWanted as wanted:
        streams.say(str(wanted))
        return 0
    except InvalidValue as error:
        streams.complain(f"ERROR: {error.message}")
        streams.complain("Try -help for more information")
        log.failed(error.message)
        return FAILED
    except MesosPyError as error:
        log.failed(f"Error Launching job : {error.message}")
        return FAILED


def _run(options: Options, streams: Streams) -> int:
    target = from_environment(Target())
    if options.background and target.tracker is None:
        raise InvalidValue("-background", "", "needs a standalone tracker")
    given = options.output
    on_cluster(options)
    log = Log(_writer(streams), qualified(given), task_logs())
    options.conf.setdefault(conf.RECORDS.name, conf.HADOOP)
    for warning in options.warnings:
        log.note(warning)
    with interrupts() as asked:
        job = api.start(options, submission.commands(options), target)
        with job:
            if options.background:
                log.begin(job.job_id)
                return 0
            view = watch(job, log, asked)
    return 0 if view is not None and view.state == "succeeded" else FAILED


def on_cluster(options: Options) -> None:
    """Resolve input and output paths against the default file system, as Hadoop does."""
    options.inputs = [qualified(each) for each in options.inputs]
    options.output = qualified(options.output)


def task_logs() -> TaskLogs | None:
    """Return a writer for Hadoop's log directory, or None if none is configured."""
    directory = os.environ.get("HADOOP_LOG_DIR", "")
    if directory:
        return TaskLogs(Path(directory))
    home = os.environ.get(HOME_VARIABLE, "")
    return TaskLogs(Path(home) / "logs") if home else None


def _writer(streams: Streams) -> Callable[[str], None]:
    def write(text: str) -> None:
        # Use a single write, so that other output cannot split a record.
        streams.stderr.write(text)
        streams.stderr.flush()

    return write
