"""The client's modules on a worker that has the project."""

from mesos_py.futures.module_store import ModuleStore
from mesos_py.futures.wire import DIRECTORY_VARIABLE
from tests.kit.projects import write


def test_reloaded_package_is_updated_in_place_and_keeps_the_workers_extension(
    tmp_path, monkeypatch
):
    write(tmp_path / "src/study", {"__init__.py": "1", "c.so": "agent", "__pycache__/x.pyc": ""})
    monkeypatch.setenv(DIRECTORY_VARIABLE, ".")
    monkeypatch.syspath_prepend(tmp_path / "src")
    store, files = ModuleStore(tmp_path), {"study/__init__.py": b"1", "study/c.so": b"laptop"}

    assert not store.put("study", files | {"study/deleted.py": b""})
    assert store.put("study", files | {"study/__init__.py": b"2"})

    found = {
        str(e.relative_to(tmp_path)): e.read_text() for e in tmp_path.rglob("*") if e.is_file()
    }
    assert found == {"src/study/__init__.py": "2", "src/study/c.so": "agent"}
