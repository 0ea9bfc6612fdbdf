"""The leak check in tests/conftest.py, which must report a test's leaks and nothing else."""

import re
import subprocess
import sys
from pathlib import Path

import pytest

CONFTEST = Path(__file__).parents[1] / "conftest.py"

TESTS = """
import asyncio, contextlib, os, socket, subprocess, threading, time
import pytest
from mesos_py.base.address import Address
from mesos_py.security.identity import Identity
from mesos_py.transport.json_connection import JsonConnection

held = []
# The leaked processes and the thread last as long as pytest, however slow the machine is.
LASTING = f"tail -s 0.05 --pid {os.getpid()} -f /dev/null"

async def test_task():
    held.append(asyncio.create_task(asyncio.Event().wait()))

def test_file():
    os.pipe()

def test_child():
    held.append(subprocess.Popen(LASTING.split()))

def test_stray(tmp_path):
    subprocess.run(f"setsid {LASTING} >/dev/null 2>&1 &", shell=True, cwd=tmp_path)

def test_thread():
    threading.Thread(target=threading.main_thread().join).start()

async def test_clean(tmp_path):
    await asyncio.to_thread((tmp_path / "x").write_text, "x")
    process = await asyncio.create_subprocess_exec("true", stdout=subprocess.PIPE)
    await process.communicate()
    threading.Thread(target=lambda: None).start()

@pytest.fixture(scope="module")
def shell(tmp_path_factory):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "bufsize": 0}
    place = tmp_path_factory.mktemp("shell")
    with subprocess.Popen(["sh", "-c", "read line; exec cat"], cwd=place, **pipes) as process:
        yield process

def test_exec(shell):
    shell.stdin.write(b"go\\nechoed\\n")
    assert shell.stdout.readline() == b"echoed\\n"

def connect(connection):
    with socket.create_server(("127.0.0.1", 0)) as server:
        connection._open(Address(*server.getsockname()), None, time.monotonic() + 600)
    return connection

@pytest.fixture(scope="module")
def shared():
    with contextlib.closing(connect(JsonConnection(Identity()))) as connection:
        yield connection

def test_shared_client(shared):
    connect(shared)

def test_own_client(shared):
    held.append(connect(JsonConnection(Identity())))

@pytest.mark.needs("no-such-tool", "sh")
def test_tool():
    pass

def test_lacking(lacking):
    lacking("a moon")
"""


def _run(folder: Path, ci: str) -> str:
    folder.joinpath("conftest.py").write_text(
        CONFTEST.read_text().replace("GRACE = 30.0", "GRACE = 0.05")
    )
    folder.joinpath("test_it.py").write_text(TESTS)
    config = ["-o", "asyncio_mode=auto", "-o", "markers=needs", "-p", "no:cacheprovider"]
    command = [sys.executable, "-m", "pytest", "-rA", "--color=no", *config, f"--rootdir={folder}"]
    done = subprocess.run(
        [*command, f"--basetemp={folder / 'tmp'}", str(folder)],
        capture_output=True,
        text=True,
        env={"PATH": "/usr/bin:/bin", "CI": ci, "PYTHONDONTWRITEBYTECODE": "1"},
        cwd=folder,
    )
    return done.stdout


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    # Avoid a folder named unit, where the check for stray processes is skipped.
    place = tmp_path / "integration"
    place.mkdir()
    return place


def _outcomes(output: str, kind: str) -> set[str]:
    return set(re.findall(rf"^{kind} test_it\.py::(\w+)", output, re.MULTILINE))


@pytest.mark.long
def test_leak_check_reports_leaked_tasks_files_processes_and_threads(folder):
    output = _run(folder, ci="")
    assert _outcomes(output, "ERROR") == {
        "test_task",
        "test_file",
        "test_child",
        "test_stray",
        "test_thread",
        "test_own_client",
    }
    for words in (
        "tasks left behind",
        "pipe:",
        "child processes: ",
        "stray processes: ",
        "threads: ",
    ):
        assert words in output
    assert {"test_clean", "test_exec", "test_shared_client"} <= _outcomes(output, "PASSED")
    assert "needs no-such-tool\n" in output
    assert "needs a moon\n" in output
    assert _outcomes(output, "FAILED") == set()


@pytest.mark.long
def test_missing_required_tool_fails_the_test_under_ci(folder):
    output = _run(folder, ci="true")
    assert "test_tool" in _outcomes(output, "ERROR")
    assert "test_lacking" in _outcomes(output, "FAILED")
    assert "needs no-such-tool, and CI must have it" in output
