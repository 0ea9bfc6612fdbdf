"""Python API for running MapReduce jobs.

```python
from frameworks import mapreduce

def words(line):
    for word in line.split():
        yield word, 1

def total(word, counts):
    yield word, sum(counts)

done = mapreduce.run(
    mapper=words, combiner=total, reducer=total,
    inputs="books/*.txt", output="counts", reduces=4, local=2,
)
print(done.counters)
```

A mapper, combiner or reducer is a function (see `frameworks.mapreduce.functions`) or a Hadoop
Streaming command line. Functions are serialized with cloudpickle: by value if defined in
`__main__`, otherwise by name. In the latter case tasks must be able to import the module; ship it
with `files=["module.py"]`.

Choose where a job runs with `local`, `master` or `tracker`. The default is the cluster named by
`MESOS_PY_MASTER` or by the identity, or else the master on 127.0.0.1, port 5060 or 5050.
"""

from __future__ import annotations

import getpass
import inspect
import os
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final, Required, Self, TypedDict, Unpack

from frameworks.mapreduce import compatibility, functions
from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.client import Target, connect, report, streaming_options, submission
from frameworks.mapreduce.client.base import Client, has_ended
from frameworks.mapreduce.client.streaming_options import Options
from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.data import files
from frameworks.mapreduce.model.job import JobSpec, Program
from frameworks.mapreduce.model.work import Counters, Failure
from mesos_py.errors import InvalidValue, MesosPyError, Unavailable
from mesos_py.security.defaults import default_role
from mesos_py.telemetry import logs

log = logs.get("mapreduce")

_POLL_S: Final = (0.05, 1.0)
# How long to wait for a killed job to stop.
END_S: Final = 30.0

Work = Callable[..., Any] | str


class JobFailed(MesosPyError):
    """Error raised when a job fails or is killed.

    The message starts with the failing program's error output.

    Attributes:
        view: The job's final status.
        failure: The failure that ended the job, if any.
    """

    code = "job-failed"

    def __init__(self, view: JobView, text: str) -> None:
        super().__init__(text, job_id=view.job_id, state=view.state)
        self.view = view

    def __reduce__(self) -> tuple[object, ...]:
        return (type(self), (self.view, self.message))

    @property
    def failure(self) -> Failure | None:
        return self.view.failure


class Known:
    """A handle to a submitted job, possibly one submitted by another process."""

    def __init__(self, client: Client, job_id: str) -> None:
        self._client = client
        self.job_id = job_id

    def status(self) -> JobView:
        """Return the job's current status.

        Raises:
            Unavailable: The tracker does not respond.
        """
        return self._client.view(self.job_id)

    def tasks(self) -> Sequence[TaskView]:
        """Return the status of every task, maps first."""
        return self._client.tasks(self.job_id)

    @property
    def counters(self) -> Counters:
        """The current counters, as `{group: {name: count}}`."""
        return self.status().counters

    def kill(self, why: str = "killed by the user") -> None:
        """Request that the job be killed, with `why` as the reason. Does not wait."""
        self._client.kill(self.job_id, why)

    def wait(
        self, timeout_s: float | None = None, told: Callable[[JobView], None] | None = None
    ) -> JobView:
        """Wait for the job to finish and return its final status.

        Polling continues while the tracker is unavailable.

        Args:
            timeout_s: Maximum time to wait, or None for no limit.
            told: Callback that receives the status after each poll.

        Raises:
            JobFailed: The job failed or was killed.
            TimeoutError: The timeout expired. The job keeps running.
        """
        begun = time.monotonic()
        pause = _POLL_S[0]
        while True:
            view = self._poll()
            if view is not None:
                if told is not None:
                    told(view)
                if has_ended(view):
                    break
            left = None if timeout_s is None else begun + timeout_s - time.monotonic()
            if left is not None and left <= 0:
                raise TimeoutError(f"{self.job_id} did not finish within {timeout_s:g} s")
            time.sleep(pause if left is None else min(pause, left))
            pause = min(pause * 1.3, _POLL_S[1])
        if view.state != "succeeded":
            raise failed(view, self.tasks())
        return view

    def _poll(self) -> JobView | None:
        try:
            return self.status()
        except Unavailable:
            return None


class Job(Known):
    """A handle to a job submitted by this process.

    Use it as a context manager, or call `close`.

    Attributes:
        job_id: The job's id.
        spec: The submitted job specification.
        resumed_by: The command that resumes the job if this process dies, or "".
    """

    def __init__(self, client: Client, spec: JobSpec) -> None:
        super().__init__(client, spec.job_id)
        self.spec = spec
        self.resumed_by = client.resumed_by

    def close(self) -> None:
        """Stop the local runner or embedded tracker. A job on a remote tracker keeps running."""
        self._client.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


def failed(view: JobView, tasks: Sequence[TaskView]) -> JobFailed:
    """Build the exception for a failed or killed job."""
    if view.state == "killed":
        return JobFailed(view, f"{view.job_id} was killed: {view.why}")
    return JobFailed(view, "\n".join(report.failure_lines(view, tasks)))


class Asked(TypedDict, total=False):
    """The keyword arguments of `run` and `submit` that describe a job.

    Attributes:
        mapper: A function or command.
        reducer: A function or command. Omit it for a map-only job.
        combiner: A reducer applied to the output of each map.
        inputs: One or more paths or URLs of files, directories or globs.
        output: Path or URL of the output directory to create.
        reduces: Number of reduce tasks (default 1).
        conf: Job properties, as for `-D`.
        files: Paths or URLs to copy to each task's working directory. `PATH#NAME` renames a file.
        archives: Like `files`, but each is extracted into a directory.
        env: Environment variables for tasks.
        name: The job's display name.
        partitioner: "hash" or "key-field".
    """

    mapper: Required[Work]
    reducer: Work | None
    combiner: Work | None
    inputs: Required[str | Sequence[str]]
    output: Required[str]
    reduces: int
    conf: Mapping[str, object]
    files: Sequence[str]
    archives: Sequence[str]
    env: Mapping[str, str]
    name: str
    partitioner: str


def run(
    *,
    master: str | None = None,
    local: int | None = None,
    tracker: str | None = None,
    state: str = "",
    timeout_s: float | None = None,
    **asked: Unpack[Asked],
) -> JobView:
    """Run a job to completion and return its final status, including counters.

    Give at most one of `master`, `local` and `tracker`. The job is killed if the wait is
    interrupted by Ctrl-C or any other exception.

    Args:
        master: Run on this cluster, with a tracker embedded in the calling process. The process
            must stay alive until the job finishes.
        local: Run in this many local processes, without a cluster.
        tracker: Submit to the standalone tracker at this URL.
        state: With `master`, the URL of a directory for shipped files and recovery state. Agents
            must be able to read it. Defaults to a temporary directory next to the output.
        timeout_s: Kill the job if it has not finished after this many seconds.
        **asked: The job description; see `Asked`. `mapper`, `inputs` and `output` are required.

    Raises:
        InvalidValue: An argument or property is invalid.
        NotFound: An input or shipped file does not exist.
        AlreadyExists: The output directory exists.
        JobFailed: The job failed or was killed.
        TimeoutError: The timeout expired.
    """
    target = Target(master=master, local=local, tracker=tracker, state=state, role=default_role())
    with _submit(asked, target) as job:
        try:
            return job.wait(timeout_s)
        except JobFailed:
            raise
        except BaseException:
            _kill_and_wait(job)
            raise


def _kill_and_wait(job: Job) -> None:
    """Kill the job and wait up to `END_S` for its cleanup."""
    with suppress(MesosPyError, TimeoutError):
        job.kill("the client was interrupted")
        job.wait(END_S)


def submit(
    *,
    master: str | None = None,
    local: int | None = None,
    tracker: str | None = None,
    state: str = "",
    **asked: Unpack[Asked],
) -> Job:
    """Submit a job and return its handle without waiting.

    Takes the same arguments as `run`, except `timeout_s`. The caller must close the handle.
    """
    target = Target(master=master, local=local, tracker=tracker, state=state, role=default_role())
    return _submit(asked, target)


def _submit(asked: Asked, target: Target) -> Job:
    options = options_of(asked)
    for warning in options.warnings:
        log.warning("job setting not applied", why=warning)
    return start(options, programs_of(asked, options), target)


def start(options: Options, programs: submission.Programs, target: Target) -> Job:
    """Stage a job's files and submit it, removing the staged files if it is rejected."""
    job_id = submission.new_job_id()
    output = files.absolute(options.output, options.conf, "-output")
    client = connect(target, output=output, job_id=job_id)
    try:
        spec = submission.build_spec(
            options,
            programs,
            job_id=job_id,
            user=getpass.getuser(),
            staging=client.staging(job_id),
            now_s=time.time(),
        )
        try:
            spec = submission.ship(spec, options.shipped)
            client.submit(spec)
        except BaseException:
            submission.remove_staging(spec)
            raise
    except BaseException:
        client.close()
        raise
    return Job(client, spec)


def options_of(asked: Asked) -> Options:
    """Convert keyword arguments to validated job options. Raises InvalidValue."""
    for name in asked:
        if name not in Asked.__annotations__:
            raise InvalidValue(name, asked.get(name), "is not a known argument")
    for name in ("mapper", "inputs", "output"):
        if not asked.get(name):
            raise InvalidValue(name, asked.get(name), "is required")
    given = asked["inputs"]
    inputs = [given] if isinstance(given, (str, os.PathLike)) else list(given)
    conf, warnings = _conf_of(asked)
    partitioner = (
        asked["partitioner"]
        if "partitioner" in asked
        else streaming_options.chosen_partitioner(conf)
    )
    if partitioner not in ("hash", "key-field"):
        raise InvalidValue("partitioner", partitioner, "must be hash or key-field")
    shipped = [
        streaming_options.parse_shipped("files", os.fspath(each)) for each in asked.get("files", ())
    ]
    shipped += [
        streaming_options.parse_shipped("archives", os.fspath(each), archive=True)
        for each in asked.get("archives", ())
    ]
    return Options(
        inputs=[
            part
            for each in inputs
            for part in streaming_options.split_paths(os.fspath(each))
            if part
        ],
        output=os.fspath(asked["output"]),
        reduces=properties.REDUCES.of(conf),
        partitioner=partitioner,
        shipped=streaming_options.check_names(shipped),
        env=dict(asked.get("env", {})),
        conf=conf,
        warnings=[*warnings, *compatibility.inactive(conf, partitioner, "text")],
    )


def _conf_of(asked: Asked) -> tuple[dict[str, str], list[str]]:
    given = {name: _text(value) for name, value in asked.get("conf", {}).items()}
    conf, warnings = compatibility.review(given)
    if conf.pop(properties.REDUCER_CLASS.name, ""):
        warnings.append(f"{properties.REDUCER_CLASS.name} has no effect: use `reducer`")
    if "reduces" in asked:
        conf[properties.REDUCES.name] = str(asked["reduces"])
    if asked.get("name"):
        conf[properties.JOB_NAME.name] = asked["name"]
    conf = properties.normalize(conf)
    if asked.get("reducer") is None:
        if properties.REDUCES.name in conf and properties.REDUCES.of(conf):
            raise InvalidValue("reduces", properties.REDUCES.of(conf), "needs a reducer")
        conf[properties.REDUCES.name] = "0"
    return conf, warnings


def _text(value: object) -> str:
    return str(value).lower() if isinstance(value, bool) else str(value)


def programs_of(asked: Asked, options: Options) -> submission.Programs:
    """Build the job's mapper, combiner and reducer.

    Raises:
        InvalidValue: A command is invalid or a function cannot be pickled.
    """
    shipped = {each.name for each in options.shipped}
    mapper = _program("mapper", asked["mapper"], shipped)
    combiner = reducer = None
    if options.reduces:
        combiner = _program("combiner", asked.get("combiner"), shipped)
        reducer = _program("reducer", asked.get("reducer"), shipped)
    return submission.Programs(mapper or Program(), combiner, reducer)


def _program(argument: str, work: Work | None, shipped: set[str]) -> Program | None:
    if work is None:
        return None
    if isinstance(work, str):
        return submission.command(argument, work, shipped)
    if not callable(work):
        raise InvalidValue(argument, work, "must be a function or a command")
    try:
        return Program(function=functions.packed(work))
    except InvalidValue as error:
        raise InvalidValue(argument, error.value, error.reason + _unpicklable_hint(work)) from error


def _unpicklable_hint(function: Callable[..., Any]) -> str:
    """Return a hint naming the unpicklable variables that a function captures.

    The error from cloudpickle gives only their type.
    """
    try:
        used = inspect.getclosurevars(function)
    except TypeError:
        return ""
    named = {**used.globals, **used.nonlocals}
    bad = [name for name, value in named.items() if not _is_picklable(value)]
    return f"; create {', '.join(sorted(bad))} inside the function" if bad else ""


def _is_picklable(value: object) -> bool:
    import cloudpickle

    try:
        cloudpickle.dumps(value)
    except Exception:
        return False
    return True
