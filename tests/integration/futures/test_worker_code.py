"""Workers get their own code and the program's modules from the client."""

import subprocess
import sys
import sysconfig
import venv

import pytest

import mesos_py
from mesos_py.futures import BrokenClusterExecutor
from tests.kit.futures import executor, run_client, write
from tests.kit.waiting import LIMIT_S

PROJECT = {
    "app/__init__.py": "",
    "app/tools.py": "WORD = 'relative'",
    "src/billing/__init__.py": "",
    "src/billing/rate.txt": "data",
    "app/main.py": """
import importlib.resources, importlib.util, os, sys
import billing
from mesos_py.futures import ClusterExecutor

class Failure(Exception):
    pass

def work(path):
    from .tools import WORD
    assert not os.path.exists(path)
    assert not importlib.util.find_spec("grpc")
    assert importlib.util.find_spec("mesos_py").origin is None  # only the placeholder
    raise Failure(WORD, (importlib.resources.files(billing) / "rate.txt").read_text())

with ClusterExecutor(1, python=sys.argv[1]) as pool:
    try:
        list(pool.map(work, [__file__]))
    except Failure as error:
        print(*error.args)
""",
}


@pytest.fixture
def bare(tmp_path):
    """A virtual environment without any library."""
    venv.create(tmp_path / "bare", symlinks=True)
    return tmp_path / "bare"


@pytest.mark.needs("root")
def test_project_runs_on_a_bare_python_that_cannot_see_its_files(mesos, tmp_path, bare, lacking):
    if subprocess.run(["unshare", "--mount", "true"]).returncode:
        lacking("mount namespaces")
    write(tmp_path / "project", PROJECT)
    (tmp_path / "laptop").mkdir()
    hide = 'mount -t tmpfs none laptop && mv project laptop && cd laptop/project && exec "$@"'
    python = ["unshare", "--mount", "sh", "-c", hide, "sh", sys.executable]
    arguments = "-m", "app.main", bare / "bin/python"
    out, _ = run_client(mesos, tmp_path, *arguments, python=python, PYTHONPATH="src")
    assert out == "relative data\n"


def test_other_installed_versions_work_and_imported_ones_cause_one_warning(mesos, bare, caplog):
    installed = {
        "mesos_py/__init__.py": "__version__ = '0.1'",
        "cloudpickle/__init__.py": "raise ImportError",
        **{f"{name}-0.1.dist-info/METADATA": "" for name in ("pytest", "ruff", "mesos_py")},
    }
    write(bare / sysconfig.get_path("purelib", "venv", {"base": bare}), installed)
    with executor(mesos, python=f"env {bare}/bin/python -O") as pool:
        for view in (pool, pool.options(cpus=0.5)):
            future = view.submit(lambda: (mesos_py.__version__, sys.flags.optimize))
            assert future.result(LIMIT_S) == ("0.1", 1)
    (warning,) = [each.message for each in caplog.records if "versions" in each.message]
    assert f"pytest is {pytest.__version__} here and 0.1 on a" in warning
    assert warning.count(" here ") == 1


def test_worker_uses_the_agents_python_if_the_clients_is_missing(mesos, monkeypatch):
    monkeypatch.setattr(sys, "executable", "/laptop/python")
    with executor(mesos) as pool:
        future = pool.submit(lambda: (sys.prefix, mesos_py.Resources.of(cpus=1)))
        assert future.result(LIMIT_S) == (sys.prefix, mesos_py.Resources.of(cpus=1))


@pytest.mark.parametrize(
    ("python", "expected"),
    [
        (None, r"on a: .* is Python 3\.\d+.*python3\.99 is missing.*client has 3\.99.*python="),
        ("/absent/python", "python='/absent/python'"),
    ],
)
def test_error_for_a_missing_python_names_the_argument(mesos, monkeypatch, python, expected):
    monkeypatch.setattr("mesos_py.futures.worker_code._VERSION", "3.99")
    with executor(mesos, python=python) as pool:
        with pytest.raises(BrokenClusterExecutor, match=f"(?s){expected}"):
            pool.submit(abs, 1).result(LIMIT_S)


RELOAD = """
import importlib, pathlib, formula
from mesos_py.futures import ClusterExecutor

with ClusterExecutor(1, upload=["formula.py", "beside.txt"]) as pool:
    beside = lambda: pathlib.Path(formula.__file__).with_name("beside.txt").read_text()
    print(pool.submit(beside).result(), pool.submit(formula.version).result())
    for number in (2, 3):
        pathlib.Path("formula.py").write_text(f"def version(): return {number}")
        importlib.reload(formula)
        print(pool.submit(formula.version).result())
    print(pool.options(cpus=0.5).submit(formula.version).result())
"""


def test_reloaded_module_replaces_the_uploaded_one_in_old_and_new_workers(mesos, tmp_path):
    write(tmp_path, {"formula.py": "def version(): return 1", "beside.txt": "uploaded"})
    assert run_client(mesos, tmp_path, "-c", RELOAD)[0] == "uploaded 1\n2\n3\n3\n"
