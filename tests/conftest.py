"""Shared test setup: Hypothesis profiles, options, requirements and leak checks."""

import asyncio
import gc
import logging
import os
import shutil
import signal
import threading
import time
import weakref
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from pathlib import Path
from typing import NoReturn

import pytest
from hypothesis import HealthCheck, settings

from mesos_py.telemetry import logs
from mesos_py.transport.json_connection import JsonConnection
from tests.kit import forkserver, targets, transports

CI = os.environ.get("CI") == "true"

# Parallel runs start with these, so that no worker is left with a slow file at the end.
SLOW_DIRECTORIES = (
    "tests/system/",
    *(f"tests/integration/{name}/" for name in ("mpi", "spark", "upgrade")),
)

# Tests send these signals to child processes, which would inherit SIG_IGN from a background shell
# or nohup.
signal.signal(signal.SIGINT, signal.default_int_handler)
signal.signal(signal.SIGQUIT, signal.SIG_DFL)
signal.signal(signal.SIGHUP, signal.SIG_DFL)

# Importing aiohttp loads the system certificates, which is slow and which no test needs.
os.environ["SSL_CERT_FILE"] = os.devnull

# --- hypothesis ---------------------------------------------------------------------------------
# HYPOTHESIS_PROFILE selects fast (make test-fast), ci (make test and make test-system), full (make
# release-check), dev (the default for plain pytest) or long. ci and full are derandomized.

_SLOW_MACHINE = (HealthCheck.too_slow,)
settings.register_profile(
    "dev", max_examples=100, deadline=None, print_blob=True, suppress_health_check=_SLOW_MACHINE
)
settings.register_profile(
    "fast", settings.get_profile("dev"), max_examples=20, stateful_step_count=20
)
settings.register_profile("full", settings.get_profile("dev"), derandomize=True, database=None)
settings.register_profile("ci", settings.get_profile("full"), max_examples=20)
settings.register_profile(
    "long", settings.get_profile("dev"), max_examples=5000, stateful_step_count=200
)
settings.load_profile(os.environ.get("HYPOTHESIS_PROFILE") or ("ci" if CI else "dev"))


# --- options -------------------------------------------------------------------------------------


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--transport",
        choices=transports.TRANSPORTS,
        default="grpc",
        help="transport of test schedulers and executors",
    )
    parser.addoption(
        "--exec-daemons", action="store_true", help="start daemons without the fork server"
    )
    parser.addoption(
        "--target", choices=targets.TARGETS, help="run only the tests of this make target"
    )
    parser.addoption(
        "--part",
        type=_part,
        metavar="K/N",
        help="run only every Nth test file, starting with the Kth",
    )


def pytest_configure(config: pytest.Config) -> None:
    transports.choose(config.getoption("--transport"))


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem():
    """Mark the parameter sets that `extended_except` does not name as `extended`."""
    items = yield
    if (
        isinstance(items, list)
        and items
        and (marker := items[0].get_closest_marker("extended_except"))
    ):
        for part in marker.args:
            if not any(part in item.callspec.id for item in items):
                raise pytest.UsageError(f"{items[0].nodeid}: no parameter set matches {part!r}")
        for item in items:
            if not any(part in item.callspec.id for part in marker.args):
                item.add_marker(pytest.mark.extended)
    return items


@pytest.hookimpl(tryfirst=True)  # before -m deselects
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Run slow directories first, and deselect the tests of other targets and transports."""
    for item in items:
        if targets.is_left_to_the_release_check(item.nodeid):
            item.add_marker(pytest.mark.extended)
    if hasattr(config, "workerinput"):
        items.sort(key=lambda item: not item.nodeid.startswith(SLOW_DIRECTORIES))
    if transports.is_http():
        _keep(config, items, lambda item: item.get_closest_marker("only_over_grpc") is None)
    if target := config.getoption("--target"):
        _keep(config, items, lambda item: _target_of(item) == target)


def _target_of(item: pytest.Item) -> str:
    return targets.target_of(item.nodeid, {marker.name for marker in item.iter_markers()})


def _keep(
    config: pytest.Config, items: list[pytest.Item], wanted: Callable[[pytest.Item], bool]
) -> None:
    config.hook.pytest_deselected(items=[item for item in items if not wanted(item)])
    items[:] = filter(wanted, items)


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    """Exclude the collected tests from garbage collection, which would rescan them often."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.collect()
        gc.freeze()
        gc.set_threshold(20_000)
        gc.enable()


@pytest.fixture(scope="session", autouse=True)
def daemon_fork_server(request: pytest.FixtureRequest) -> None:
    """Start the fork server before any leak check, if real-process tests are selected."""
    paths = {item.path for item in request.session.items}
    needed = any({"integration", "system"} & set(path.parts) for path in paths)
    if needed and not request.config.getoption("--exec-daemons"):
        forkserver.start_server()


# --- parts --------------------------------------------------------------------------------------
# Each part imports only its own files. A pytest-xdist worker imports all of them and adds a
# millisecond per test, which matters for the unit tests.

_files_seen = pytest.StashKey[int]()


def _part(text: str) -> tuple[int, int]:
    number, _, of = text.partition("/")
    if not 1 <= int(number) <= int(of):
        raise ValueError(text)
    return int(number), int(of)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    if config.getoption("--target") == "test" and targets.has_no_quick_test(collection_path):
        return True  # saves importing these files only to deselect their tests
    part: tuple[int, int] | None = config.getoption("--part")
    if part is None or not collection_path.match("test_*.py"):
        return None
    seen = config.stash.get(_files_seen, 0)
    config.stash[_files_seen] = seen + 1
    number, of = part
    return True if seen % of != number - 1 else None


# --- missing tools ------------------------------------------------------------------------------


def _lacking(what: str) -> NoReturn:
    if CI:
        pytest.fail(f"needs {what}, and CI must have it", pytrace=False)
    pytest.skip(f"needs {what}")


def _is_missing(tool: str) -> bool:
    if tool == "root":
        return os.geteuid() != 0
    return shutil.which(tool, path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin") is None


def pytest_runtest_setup(item: pytest.Item) -> None:
    """Skip a test whose `needs` marker names a missing tool, or fail it in CI."""
    wanted = [tool for mark in item.iter_markers("needs") for tool in mark.args]
    if missing := [tool for tool in wanted if _is_missing(tool)]:
        _lacking(", ".join(missing))


@pytest.fixture
def lacking() -> Callable[[str], NoReturn]:
    """Return a function that skips the test for a missing feature, or fails it in CI."""
    return _lacking


# --- leaks --------------------------------------------------------------------------------------
# A test must not leak asyncio tasks, threads, child processes or file descriptors. Asynchronous
# cleanup, such as gRPC closing a socket, gets GRACE seconds. Fixtures of wider scope start before
# the first snapshot, so their resources do not count.

GRACE = 30.0


@pytest.fixture(scope="session", autouse=True)
def json_connections() -> Iterator[weakref.WeakSet[JsonConnection]]:
    """Track the connections of all clients, so that the leak check knows who owns a socket."""
    live, create = weakref.WeakSet[JsonConnection](), JsonConnection.__init__

    def create_and_track(self, identity):
        create(self, identity)
        live.add(self)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(JsonConnection, "__init__", create_and_track)
        yield live


# These run twice per test, so they avoid the slower pathlib.


def _open_files(shared: list[JsonConnection]) -> set[str]:
    """List open descriptors as "7 -> target", except gRPC's pollers and the `shared` sockets."""
    found = set()
    sockets = {str(opened.fileno()) for each in shared if (opened := each._socket)}
    for name in set(os.listdir("/proc/self/fd")) - sockets:  # noqa: PTH208
        try:
            target = os.readlink(f"/proc/self/fd/{name}")  # noqa: PTH115
        except FileNotFoundError:
            continue  # the descriptor of this listing
        if target not in ("anon_inode:[eventpoll]", "anon_inode:[eventfd]", "/dev/null"):
            found.add(f"{name} -> {target}")
    return found


def _has_children() -> bool:
    every_kind = 0x40000000  # __WALL: include children that send no SIGCHLD
    try:
        os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT | every_kind)
    except ChildProcessError:
        return False
    return True


def _children() -> set[str]:
    """List child processes, including zombies, without reading the whole process table."""
    found: set[str] = set()
    if not _has_children():
        return found  # avoids reading one file per thread
    for listing in Path("/proc/self/task").glob("*/children"):
        try:
            pids = listing.read_text().split()
        except OSError:
            continue  # the thread has just exited
        for pid in pids:
            try:
                found.add(f"{pid} ({Path(f'/proc/{pid}/comm').read_text().strip()})")
            except OSError:
                continue
    return found


def _strays(below: Path) -> set[str]:
    """List the processes whose working directory is under `below`."""
    found = set()
    base = str(below)
    for pid in os.listdir("/proc"):  # noqa: PTH208
        if not pid.isdigit() or int(pid) == os.getpid():
            continue
        try:
            place = os.readlink(f"/proc/{pid}/cwd")  # noqa: PTH115
            if place == base or place.startswith(f"{base}/"):
                found.add(f"{pid} ({Path(f'/proc/{pid}/comm').read_text().strip()})")
        except OSError:
            continue
    return found


def _threads() -> set[str]:
    # Dask starts its process-wide pool in whichever test first needs it.
    threads = (t for t in threading.enumerate() if not t.name.startswith("Dask-Offload"))
    return {f"{t.ident} {t.name}" for t in threads if not t.daemon}


def _new(now: set[str], before: set[str]) -> list[str]:
    """List the new entries, ignoring a name in parentheses, which changes when a process execs."""
    known = {entry.partition(" (")[0] for entry in before}
    return sorted(entry for entry in now if entry.partition(" (")[0] not in known)


def _still_there(probes: dict[str, Callable[[], set[str]]], before: dict[str, set[str]]) -> str:
    leaks = {what: _new(probe(), before[what]) for what, probe in probes.items()}
    return "; ".join(f"{what}: {', '.join(names)}" for what, names in leaks.items() if names)


@pytest.fixture(autouse=True)
def leak_check(
    request: pytest.FixtureRequest, json_connections: weakref.WeakSet[JsonConnection]
) -> Iterator[None]:
    # A client of a wider fixture replaces its idle socket in whichever test uses the client next.
    shared = list(json_connections)
    probes = {
        "threads": _threads,
        "child processes": _children,
        "open files": lambda: _open_files(shared),
    }
    if not request.node.nodeid.startswith(("tests/unit/", "tests/property/")):  # no daemons there
        base: Path = request.getfixturevalue("tmp_path_factory").getbasetemp()
        probes["stray processes"] = lambda: _strays(base)
    before = {what: probe() for what, probe in probes.items()}
    yield
    until = time.monotonic() + GRACE
    # A full collection is slow, and most cleanup finishes without one.
    generations = [0, 1, 2]
    while leaks := _still_there(probes, before):
        if generations:
            gc.collect(generations.pop(0))
        elif time.monotonic() > until:
            pytest.fail(f"left behind: {leaks}", pytrace=False)
        time.sleep(0.01)


@pytest.fixture(autouse=True)
def restore_logging() -> Iterator[None]:
    """Undo the logging setup of commands that run in this process."""
    root, ours = logging.getLogger(), logging.getLogger(logs.ROOT)
    handlers, levels = list(root.handlers), (root.level, ours.level)
    yield
    for handler in set(root.handlers) - set(handlers):
        root.removeHandler(handler)
    for logger, level in zip((root, ours), levels, strict=True):
        if logger.level != level:  # setLevel clears the cache of every logger
            logger.setLevel(level)


@pytest.fixture
async def task_leak_check() -> AsyncIterator[None]:
    yield
    until = time.monotonic() + GRACE
    while tasks := asyncio.all_tasks() - {asyncio.current_task()}:
        if time.monotonic() > until:
            pytest.fail(f"tasks left behind: {', '.join(sorted(map(repr, tasks)))}", pytrace=False)
        await asyncio.sleep(0.01)


@pytest.fixture(autouse=True)
def leak_check_asyncio(leak_check: None, request: pytest.FixtureRequest) -> None:
    """Check for leaked tasks. Depending on `leak_check` closes the loop before that runs."""
    if request.node.get_closest_marker("asyncio"):
        request.getfixturevalue("task_leak_check")
