"""`ClusterExecutor` on a healthy cluster."""

import gc
import itertools
import os
import pwd
import signal
import socket
import subprocess
import sys
import threading
import weakref

import joblib
import psutil
import pytest

from mesos_py import Refused
from mesos_py.futures import (
    BrokenClusterExecutor,
    CallCrashed,
    NoWorker,
    TimeLimitExceeded,
    register_joblib,
)
from mesos_py.futures.links import Link
from tests.kit.futures import executor, run_client
from tests.kit.local import environment
from tests.kit.security import SecureCluster
from tests.kit.waiting import LIMIT_S, gone, until


def test_crash_or_time_limit_fails_only_its_own_call(mesos):
    def crash_at_150(number):
        return os._exit(3) if number == 150 else number

    with executor(mesos) as pool:
        futures = [pool.submit(crash_at_150, n) for n in range(300)]
        with pytest.raises(CallCrashed, match="on a ended with exit code 3"):
            futures.pop(150).result(LIMIT_S)
        assert [f.result(LIMIT_S) for f in futures] == [n for n in range(300) if n != 150]
        with pytest.raises(TimeLimitExceeded, match=r"0\.05 s"):
            # This call never releases the GIL.
            pool.options(time_limit="50ms").submit(sum, range(10**15)).result(LIMIT_S)
        idle = pool.submit(os.getpid).result(LIMIT_S)
        os.kill(idle, signal.SIGKILL)
        until(lambda: gone(idle))
        assert pool.submit(os.fork).result(LIMIT_S) > 0


@pytest.mark.extended
def test_short_calls_do_not_wait_behind_a_long_call_of_their_batch(mesos, gate, monkeypatch):
    # Batch all calls, however slow this machine is.
    monkeypatch.setattr("mesos_py.futures.core.dispatcher.BATCH_S", 1e6)
    held = gate.call()
    with executor(mesos, 2) as pool:
        futures = [pool.submit(lambda n: n == 200 and held(), n) for n in range(400)]
        long = futures.pop(200)
        assert not any(each.result(LIMIT_S) for each in futures)
        gate.open()
        assert [long.result(LIMIT_S)] == gate.pids()


def test_large_values_arrive_intact_even_after_a_result_was_cut_short(mesos):
    data = os.urandom(5_000_000)
    with executor(mesos) as pool:
        with pytest.raises(TypeError, match="cannot pickle"):
            pool.submit(lambda: [data, threading.Lock()]).result(LIMIT_S)
        assert pool.submit(lambda given: given + data, data).result(LIMIT_S) == data + data


def test_shared_argument_is_sent_once_and_each_call_sees_it_as_submitted(mesos, monkeypatch):
    def spoil(table):
        first, table[0] = table[0], 99
        return first

    def send(link, frames):
        sent.extend(frames := list(frames))
        really_send(link, frames)

    sent, really_send = [], Link.send
    monkeypatch.setattr(Link, "send", send)
    table = bytearray(b"\1" + os.urandom(8_000_000))
    with executor(mesos) as pool:
        futures = [pool.submit(spoil, table), pool.submit(lambda: spoil(table))]
        pool.submit(os._exit, 1)
        table[0] = 2
        futures += [pool.submit(spoil, table=table) for _ in range(2)]
        assert [each.result(LIMIT_S) for each in futures] == [1, 1, 2, 2]
        assert sum(len(each.data) for each in sent) < 10_000_000
        # These arguments evict each other.
        others = [os.urandom(9_000_000) for _ in range(3)]
        for each in (*others, others[0], table):
            assert pool.submit(bytes, each).result(LIMIT_S) == each


LARGE_RESULT = """
import pathlib
from mesos_py.futures import ClusterExecutor

def peak_mb():
    return int(pathlib.Path("/proc/self/status").read_text().split("VmHWM:")[1].split()[0]) // 1024

with ClusterExecutor(1) as pool:
    before = peak_mb()
    assert pool.submit(lambda: b"x" * 200 * 2**20).result().count(b"x") == 200 * 2**20
    print(peak_mb() - before)
"""


def test_client_does_not_hold_a_large_result_twice(mesos, tmp_path):
    assert int(run_client(mesos, tmp_path, "-c", LARGE_RESULT)[0]) < 280


def test_map_keeps_no_result_that_it_has_yielded(mesos):
    with executor(mesos) as pool:
        results = pool.map(set, "abc", chunksize=2, timeout=LIMIT_S)
        assert [weakref.ref(next(results))() for _ in range(3)] == [None] * 3


def test_worker_restarts_its_process_after_max_tasks_per_child(mesos):
    with executor(mesos, max_tasks_per_child=2) as pool:
        pids = list(pool.map(lambda _: os.getpid(), range(5), timeout=LIMIT_S))
        assert pids[0] == pids[1] != pids[2] == pids[3] != pids[4]
        pool.kill_workers()
        until(lambda: gone(pids[4]))


LAZY_MODEL = """
import logging
from mesos_py.futures import ClusterExecutor

logging.basicConfig(level=logging.INFO)
NAME, model, words, scratch = "a", None, [], []

def load():
    logging.getLogger("own").info("loading %s", NAME)
    logging.debug("hidden")
    words.append(NAME)
    return NAME

def predict():
    global model
    if model is None:
        model = load()
    return model, words

with ClusterExecutor(1) as pool:
    run = lambda function: pool.submit(function).result()
    assert run(predict) == run(lambda: (model, words)) == run(predict) == ("a", ["a"])
    NAME = "b"
    assert run(predict) == run(predict) == ("b", ["b"])
    def load():
        return "redefined"
    assert run(predict) == ("redefined", [])
    for _ in range(2):
        assert run(lambda: scratch.append(1) or scratch) == [1]
"""


def test_lazy_global_is_loaded_and_logged_once_until_the_client_changes_it(mesos, tmp_path):
    _, err = run_client(mesos, tmp_path, "-c", LAZY_MODEL)
    assert (err.count("INFO:own:loading a"), err.count("INFO:own:loading b")) == (1, 1)
    assert "hidden" not in err


def test_idle_worker_gives_way_to_another_size_with_its_own_thread_count(mesos):
    def describe():
        return [os.environ[k] for k in ("MESOS_TASK_MEM", "OMP_NUM_THREADS", "GREETING")]

    with executor(mesos, env={"GREETING": "a b"}) as pool:
        assert pool.submit(describe).result(LIMIT_S) == ["256", "1", "a b"]
        whole_agent = pool.options(cpus=4, mem="1GB")
        assert whole_agent.submit(describe).result(LIMIT_S) == ["1024", "4", "a b"]


def test_workers_grow_with_the_backlog_and_leave_when_idle(mesos, gate):
    with executor(mesos, 3, idle_timeout=0.1) as pool:
        futures = [pool.submit(gate.call()) for _ in range(5)]
        pids = gate.pids(3)
        assert [each.running() for each in futures] == [True] * 3 + [False] * 2
        gate.open()
        assert {each.result(LIMIT_S) for each in futures} == set(pids)
        until(lambda: not mesos.used())
        assert pool.submit(abs, -1).result(LIMIT_S) == 1


def test_size_that_no_agent_has_causes_a_warning_and_then_an_error(mesos, monkeypatch, caplog):
    monkeypatch.setattr("mesos_py.futures.core.pool.WARN_AFTER_S", 0)
    with executor(mesos, gpus=1, agent_timeout=0.1) as pool:
        with pytest.raises(NoWorker, match=r"large enough .*gpus:1"):
            pool.submit(abs, 1).result(LIMIT_S)
    assert "no worker is running" in caplog.text


def test_other_python_version_fails_the_call_with_the_host_and_both_versions(mesos, monkeypatch):
    monkeypatch.setattr("mesos_py.futures.worker_code._VERSION", "3.99")
    expected = rf"(?s) on a: .*Python 3\.{sys.version_info.minor}, but the client has 3\.99"
    with (
        executor(mesos, python=sys.executable) as pool,
        pytest.raises(BrokenClusterExecutor, match=expected),
    ):
        pool.submit(abs, 1).result(LIMIT_S)


def test_uploaded_module_is_importable_and_a_missing_one_names_the_host(mesos, tmp_path):
    (tmp_path / "prices.py").write_text("TAX = 19")
    with executor(mesos, upload=tmp_path / "prices.py") as pool:
        assert pool.submit(lambda: __import__("prices").TAX).result(LIMIT_S) == 19
        with pytest.raises(ModuleNotFoundError, match="'absent' on a "):
            pool.submit(__import__, "absent").result(LIMIT_S)


SCRIPT = """
import agent, psutil
from mesos_py.futures import ClusterExecutor

def late():
    from shop.prices import TAX
    return TAX

with ClusterExecutor(1) as pool:
    print(pool.submit(agent.act).result(), pool.submit(lambda: late()).result())
    print(pool.submit(__import__("dynamic").name).result())
    print([each for each in psutil.Process().net_connections() if each.status == "LISTEN"])
"""


@pytest.mark.parametrize("arguments", [["main.py"], ["-c", SCRIPT]], ids=["script", "notebook"])
def test_local_modules_reach_workers_and_the_client_opens_no_port(mesos, tmp_path, arguments):
    (tmp_path / "shop").mkdir()
    for name, text in {
        "main.py": SCRIPT,
        "agent.py": "def act():\n    import os, rates as r\n    return r.LOW",
        "rates.py": "LOW = 7",
        "shop/prices.py": "TAX = 19",
        "dynamic.py": "def name(): return __name__",
    }.items():
        (tmp_path / name).write_text(text)
    output = subprocess.check_output(
        [sys.executable, *arguments], cwd=tmp_path, env=environment(mesos.address), timeout=LIMIT_S
    )
    assert output == b"7 19\ndynamic\n[]\n"


CACHES = """
import functools
from mesos_py.futures import ClusterExecutor

@functools.cache
def fib(n):
    return n if n < 2 else fib(n - 1) + fib(n - 2)

class Model:
    @functools.cached_property
    def size(self):
        return fib(10)

with ClusterExecutor(1) as pool:
    print(pool.submit(fib, 50).result(), pool.submit(lambda: fib.cache_info().currsize).result())
    print(pool.submit(lambda: Model().size).result(), pool.submit(Model).result().size)
"""


def test_cached_functions_of_the_script_keep_their_cache_in_a_worker(mesos, tmp_path):
    output = subprocess.check_output(
        [sys.executable, "-c", CACHES],
        cwd=tmp_path,
        env=environment(mesos.address),
        timeout=LIMIT_S,
    )
    assert output == b"12586269025 51\n55 55\n"


CLASSES = """
import dataclasses, enum, gc, sqlite3
from mesos_py.futures import ClusterExecutor
CUTOFF, database = 5, None
def cutoff():
    return CUTOFF, database
@dataclasses.dataclass
class Row:
    def look(self):
        return cutoff()
class Colour(enum.Enum):
    RED = 1
    def look(self):
        return cutoff()
class Failure(Exception):
    def look(self):
        return cutoff()
def connect():
    global database
    database = sqlite3.connect(":memory:")
def work():
    Row.changed = True
    return Row(), type("Sub", (Row,), {})(), Colour.RED, cutoff
def fail():
    raise Failure
with ClusterExecutor(1, initializer=connect) as pool:
    *objects, function = pool.submit(work).result()
    objects += [pool.submit(fail).exception(), Row()]
    CUTOFF = 9
    print({each.look() for each in objects}, function is cutoff, hasattr(Row, "changed"))
    future = pool.submit(type("Forgotten", (), {}))
    gc.collect()
    print(type(future.result()).__name__)
"""


def test_results_and_exceptions_leave_the_classes_of_the_script_unchanged(mesos, tmp_path):
    argv, env = [sys.executable, "-c", CLASSES], environment(mesos.address)
    output = subprocess.check_output(argv, cwd=tmp_path, env=env, timeout=LIMIT_S)
    assert output == b"{(9, None)} True False\nForgotten\n"


def test_map_shows_progress_forwards_prints_and_can_read_its_input_lazily(mesos, capsys):
    with executor(mesos) as pool:
        endless = pool.map(abs, itertools.count(), buffersize=2)
        assert list(itertools.islice(endless, 5)) == [0, 1, 2, 3, 4]
        list(pool.map(print, "aäb", chunksize=2, progress="[letters]"))
    output = capsys.readouterr()
    assert output.out == "a\nä\nb\n"
    assert "[letters]" in output.err
    assert "3/3" in output.err


def test_joblib_runs_loops_on_workers_and_recovers_from_an_error(mesos, tmp_path, monkeypatch):
    def nested(number):
        pids = joblib.Parallel(2)(joblib.delayed(os.getpid)() for _ in range(2))
        return number, os.environ["MESOS_TASK_MEM"], pids == [os.getpid()] * 2

    monkeypatch.chdir(tmp_path)
    monkeypatch.setitem(joblib.parallel.BACKENDS, "mesos", None)
    threads = set(threading.enumerate())
    register_joblib(master=mesos.address)
    with joblib.parallel_config(backend="mesos", n_jobs=2, mem=300):
        with pytest.raises(ZeroDivisionError):
            joblib.Parallel()(joblib.delayed(divmod)(1, n) for n in range(-50, 50))
        found = joblib.Parallel()(joblib.delayed(nested)(n) for n in range(9))
        assert found == [(n, "300", True) for n in range(9)]
    until(lambda: gc.collect() >= 0 and set(threading.enumerate()) <= threads)

    with executor(mesos) as pool:
        register_joblib(pool)
        loop = joblib.Parallel(-1, backend="mesos", return_as="generator")
        assert list(loop([joblib.delayed(os.getpid)()])) == [pool.submit(os.getpid).result(LIMIT_S)]


def test_worker_listens_on_loopback_and_drops_a_peer_without_the_token(mesos, monkeypatch):
    opened, really_open = [], Link.open
    monkeypatch.setattr(Link, "open", lambda *args: opened.append(args))

    def listeners():
        found = psutil.net_connections()
        return [c.laddr for c in found if c.status == "LISTEN" and c.laddr.port == opened[0][2]]

    with executor(mesos) as pool:
        future = pool.submit(abs, -1)
        until(lambda: opened and listeners())
        assert listeners()[0].ip == "127.0.0.1"
        with socket.create_connection(listeners()[0], LIMIT_S) as peer:
            peer.sendall(bytes(64))
            assert peer.recv(1) == b""
        monkeypatch.undo()
        really_open(*opened[0])
        assert future.result(LIMIT_S) == 1


@pytest.mark.needs("root")
def test_tenant_of_a_secure_cluster_runs_calls_only_as_its_own_user(tmp_path):
    with SecureCluster(tmp_path) as mesos:
        mesos.start_agent("a")
        alice = mesos.identity("alice")
        (module := tmp_path / "prices.py").write_text("TAX = 19")
        with executor(mesos, identity=alice, user="nobody", upload=module, agent_timeout=1) as pool:
            assert pool.submit(lambda: __import__("prices").TAX).result(LIMIT_S) == 19
            assert pool.submit(os.getuid).result(LIMIT_S) == pwd.getpwnam("nobody").pw_uid
            assert pool.submit(bytes, bytes(5_000_000)).result(LIMIT_S) == bytes(5_000_000)
            assert "client_token" not in str(mesos.operator.tasks())
            with pytest.raises(NoWorker):
                pool.options(cpus=99).submit(os.getuid).result(LIMIT_S)
        with pytest.raises((Refused, BrokenClusterExecutor), match="daemon"):
            with executor(mesos, identity=alice, user="daemon") as pool:
                pool.submit(os.getuid).result(LIMIT_S)
