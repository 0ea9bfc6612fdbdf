"""Arguments of the executor, and the values and exceptions that it transfers."""

import linecache
import math
import threading

import numpy as np
import pytest

from mesos_py import InvalidValue, Resources
from mesos_py.futures import CallFailed, ClusterExecutor, pickling
from mesos_py.futures.future import CallFuture, load_exception
from mesos_py.futures.settings import CallOptions
from mesos_py.futures.wire import CHUNK_BYTES
from mesos_py.futures.worker_code import python_command


@pytest.mark.parametrize(
    ("field", "value"),
    [
        *[("cpus", each) for each in (0, "1", math.nan)],
        *[("mem", each) for each in (2, "lots", 2 * 10**9, True)],
        *[("time_limit", each) for each in (0, "soon", math.nan)],
        *[("resources", each) for each in ({"gpus": 1}, {"fpgas": -1}, "fpgas")],
        *[("env", each) for each in ({"A": 1}, "A=1")],
        *[("python", each) for each in (3.11, " ", "'open", ["uv", 1])],
        ("max_tasks_per_child", 0),
        ("max_workers", 0),
        ("gpus", 0.5),
        ("rerun", "no"),
        ("preemptible", "no"),
        ("initargs", (1,)),
        ("mounts", ["/a:/b"]),
        ("upload_exclude", ["*.log"]),
    ],
)
def test_invalid_argument_is_refused_by_name(field, value):
    with pytest.raises(InvalidValue, match=field):
        ClusterExecutor(master="127.0.0.1:1", **{field: value})


@pytest.mark.parametrize(
    ("python", "words"),
    [
        ("uv run python", ["uv", "run", "python"]),
        ("/opt/uv run python", ["/opt/uv", "run", "python"]),
        ("/opt/my env/bin/python", ["/opt/my env/bin/python"]),
        (["/bin/env", "/bin/python"], ["/bin/env", "/bin/python"]),
    ],
)
def test_python_command_is_split_into_words_but_a_path_is_not(python, words):
    assert python_command(python) == words


def test_options_keep_omitted_settings_and_scale_the_default_memory():
    options = CallOptions().updated(gpus=1).updated(cpus=4, gpus=None)
    assert options.size.resources == Resources.of(cpus=4, mem=4096, gpus=1)
    assert options.updated(mem="4GB", time_limit="5m").size == options.size


@pytest.mark.parametrize("order", ["C", "F"])
def test_large_array_survives_chunking_and_stays_writable(order):
    array = np.arange(600_000).reshape((1000, -1), order=order)
    chunks = pickling.dump(array)
    assert max(map(len, chunks)) == CHUNK_BYTES
    copy = pickling.load(chunks)
    assert (copy == array).all()
    assert copy.flags.writeable


class TwoArguments(Exception):
    def __init__(self, first, second):
        super().__init__(f"{first} and {second}")


class Formatting(Exception):
    def __init__(self, name):
        super().__init__(f"bad {name}")


@pytest.mark.parametrize(
    "error",
    [TwoArguments(1, 2), Formatting("x"), ValueError(threading.Lock()), OSError(2, "no", "file")],
    ids=lambda error: type(error).__name__,
)
def test_exception_keeps_its_type_and_message(error):
    copy = load_exception(pickling.dump(pickling.pack_exception(error)), "w")
    assert (type(copy), str(copy)) == (type(error), str(error))


def test_unloadable_exception_is_reported_with_the_source_that_the_client_has(monkeypatch):
    monkeypatch.setitem(linecache.cache, "cell", (0, None, ["fit()\n"], "cell"))
    text = '  File "cell", line 1, in f\nlib.Error: no'
    error = load_exception(pickling.dump((b"", text)), "w")
    assert type(error) is CallFailed
    assert str(error).endswith("lib.Error: no")
    assert "in f\n    fit()\n" in str(error.__cause__)


def test_abandoned_call_is_cancelled_when_its_worker_returns_it():
    future = CallFuture()
    assert future.claim()
    future.abandon()
    assert future.running()
    future.release()
    assert future.cancelled()
