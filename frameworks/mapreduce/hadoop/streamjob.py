"""The `hadoop jar hadoop-streaming.jar` command, which runs a job with Hadoop-style logging."""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Sequence
from pathlib import Path, PurePath
from typing import Final

from frameworks.mapreduce import api, conf
from frameworks.mapreduce.client import Target, from_environment, streaming_options, submission
from frameworks.mapreduce.client.streaming_options import HelpRequested, Options
from frameworks.mapreduce.client.watch import interrupts, watch
from frameworks.mapreduce.hadoop.arguments import FAILED, USAGE_ERROR, Streams
from frameworks.mapreduce.hadoop.log4j import Log
from frameworks.mapreduce.hadoop.paths import qualify
from frameworks.mapreduce.hadoop.tasklogs import TaskLogs
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security.defaults import default_role

HOME_VARIABLE: Final = "MESOS_PY_HADOOP_HOME"
_STREAMING: Final = re.compile(r".*streaming.*\.jar", re.IGNORECASE)
_MAIN_CLASS: Final = re.compile(r"(?:\w+\.)*HadoopStreaming|(?:\w+\.)*StreamJob")


def run(argv: Sequence[str], streams: Streams) -> int:
    """Run `hadoop jar` with a jar path and its arguments, and return the exit code."""
    if not argv:
        streams.print_error("Usage: hadoop jar <streaming jar> [options]")
        return USAGE_ERROR
    jar, *rest = argv
    if not _STREAMING.fullmatch(PurePath(jar).name):
        if not Path(jar).is_file():
            streams.print_error(f"Not a valid JAR: {jar}")
        else:
            streams.print_error(f"{jar}: only streaming jars can be run: Java is not supported")
        return USAGE_ERROR
    if rest and _MAIN_CLASS.fullmatch(rest[0]):
        del rest[0]
    log = Log(_writer(streams), "", None)
    try:
        options = streaming_options.parse(rest)
        return _run(options, streams)
    except HelpRequested as wanted:
        streams.print(str(wanted))
        return 0
    except InvalidValue as error:
        streams.print_error(f"ERROR: {error.message}")
        streams.print_error("Try -help for more information")
        log.failed(error.message)
        return FAILED
    except MesosPyError as error:
        log.failed(f"Error Launching job : {error.message}")
        return FAILED


def _run(options: Options, streams: Streams) -> int:
    target = from_environment(Target(role=default_role()))
    if options.background and target.tracker is None:
        raise InvalidValue("-background", "", "needs a standalone tracker")
    given = options.output
    qualify_paths(options)
    log = Log(_writer(streams), qualify(given), task_logs())
    options.conf.setdefault(conf.RECORDS.name, conf.HADOOP)
    for warning in options.warnings:
        log.note(warning)
    with interrupts() as signals:
        job = api.start(options, submission.commands(options), target)
        with job:
            if options.background:
                log.begin(job.job_id)
                return 0
            view = watch(job, log, signals)
    return 0 if view is not None and view.state == "succeeded" else FAILED


def qualify_paths(options: Options) -> None:
    """Resolve input and output paths against the default file system, as Hadoop does."""
    options.inputs = [qualify(each) for each in options.inputs]
    options.output = qualify(options.output)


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
