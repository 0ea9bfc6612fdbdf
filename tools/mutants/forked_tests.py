"""Run collected tests in a forked process, to avoid starting pytest again for each mutant."""

from __future__ import annotations

import contextlib
import importlib
import json
import os
import select
import signal
import time
import traceback
from collections.abc import Generator, Sequence
from dataclasses import asdict, dataclass, field
from enum import StrEnum, auto
from pathlib import Path
from typing import Any, Final, NoReturn

import pytest

from tools.mutants.instrumentation import SWITCH

# How long interrupted tests get to stop their daemons.
_TEARDOWN_S: Final = 60.0
_NOT_A_VERDICT: Final = (ImportError, SyntaxError, NameError, TimeoutError)


class Outcome(StrEnum):
    PASSED = auto()
    SKIPPED = auto()
    FAILED = auto()
    # A timeout, a crash, or an error outside the test's body. This outcome does not show whether
    # the test detects the mutant.
    BROKEN = auto()


@dataclass
class Result:
    test: str
    outcome: str = Outcome.PASSED
    seconds: float = 0.0
    # The checks that denied a request during the test, or would have denied one without the mutant.
    denials: list[int] = field(default_factory=list)
    details: str = ""


def run(items: Sequence[pytest.Item], mutant: int, timeout_s: float) -> list[Result]:
    """Run tests against a mutant, stopping at the first failure. `timeout_s` applies per test."""
    reader, writer = os.pipe()
    if (pid := os.fork()) == 0:
        os.close(reader)
        _child(items, mutant, writer)
    os.close(writer)
    data, problem = b"", "the test process ended early"
    try:
        # Read until the child's final empty line. EOF may never come, because the child's
        # subprocesses can keep the pipe open.
        while not data.endswith(b"\n\n"):
            if not select.select([reader], [], [], timeout_s)[0]:
                problem = f"no result within {timeout_s:g} s"
                break
            if not (chunk := os.read(reader, 1 << 16)):
                break
            data += chunk
    finally:
        _stop(pid, interrupt=not data.endswith(b"\n\n"))
        os.close(reader)
    results = [Result(**json.loads(line)) for line in data.split(b"\n")[:-1] if line]
    if len(results) < len(items) and all(map(is_clean, results)):
        results.append(Result(items[len(results)].nodeid, Outcome.BROKEN, details=problem))
    return results


def is_clean(result: Result) -> bool:
    """Return whether a test passed or was skipped."""
    return result.outcome in (Outcome.PASSED, Outcome.SKIPPED)


def _stop(pid: int, *, interrupt: bool) -> None:
    if interrupt:
        os.kill(pid, signal.SIGINT)
    deadline_s = time.monotonic() + _TEARDOWN_S
    while time.monotonic() < deadline_s:
        if os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            break
        time.sleep(0.002)
    # The child is not reaped yet, so its PID cannot have been reused for another process group.
    with contextlib.suppress(ProcessLookupError):
        os.killpg(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def _child(items: Sequence[pytest.Item], mutant: int, writer: int) -> NoReturn:
    session = items[0].session
    try:
        os.setsid()
        switch = importlib.import_module(SWITCH)
        switch.activate(mutant)
        session.items = list(items)
        session.config.pluginmanager.register(recorder := _Recorder())
        with os.fdopen(writer, "w", buffering=1) as output:
            for item, following in zip(items, [*items[1:], None], strict=True):
                switch.take_denials()
                recorder.result = result = Result(item.nodeid)
                item.ihook.pytest_runtest_protocol(item=item, nextitem=following)
                result.denials = sorted(switch.take_denials())
                print(json.dumps(asdict(result)), file=output)
                if not is_clean(result):
                    break
            print(file=output)
    except KeyboardInterrupt:
        # Finalize the fixtures, which stops their daemons.
        session._setupstate.teardown_exact(None)
    finally:
        os._exit(0)


class _Recorder:
    """A pytest plug-in that fills in the result of the current test."""

    result: Result

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(
        self, item: pytest.Item, call: pytest.CallInfo[Any]
    ) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        result = self.result
        result.seconds += report.duration
        if report.skipped:
            result.outcome = Outcome.SKIPPED
        elif report.failed and is_clean(result):
            error = call.excinfo.value if call.excinfo else None
            is_verdict = call.when == "call" and error is not None and not _is_accident(error)
            result.outcome = Outcome.FAILED if is_verdict else Outcome.BROKEN
            result.details = report.longreprtext
            # Stopping the session makes pytest finalize module- and session-scoped fixtures too.
            item.session.shouldstop = "a test failed"
        return report


def _is_accident(error: BaseException) -> bool:
    """Return whether a test failed for a reason other than the behaviour that it checks."""
    files = [Path(each.filename).stem for each in traceback.extract_tb(error.__traceback__)]
    # `until` in tests/kit/waiting.py reports its timeout as a failed assertion.
    return isinstance(error, _NOT_A_VERDICT) or files[-1] in (SWITCH, "waiting")
