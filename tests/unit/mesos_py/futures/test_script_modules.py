"""Which of the program's files are sent to workers, and when they are sent again."""

import importlib
import importlib.util
import math
import sys

import pytest

from mesos_py.futures import pickling, script_modules
from mesos_py.futures.module_store import ModuleStore
from mesos_py.futures.wire import MODULES_DIRECTORY
from tests.kit.futures import write


@pytest.fixture
def sent(tmp_path, monkeypatch):
    """Put `src` on the import path, and yield a function that returns the sent files of `shop`."""

    def files():
        modules.update(None)
        return pickling.load(modules.bundles["shop"])[1] if "shop" in modules.bundles else None

    write(tmp_path, {"src/shop/__init__.py": "A = 1"})
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path / "src")
    monkeypatch.setattr(script_modules, "_POLLING_SHARE", math.inf)
    modules = script_modules.ScriptModules()
    importlib.import_module("shop")
    yield files
    for name in ("shop", "shop.later"):
        sys.modules.pop(name, None)


def test_package_data_is_sent_without_hidden_or_large_files(sent, tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(script_modules, "_MAX_DATA_MB", 1)
    skipped = dict.fromkeys([".env", ".git/HEAD", "env/pyvenv.cfg", "env/lib/a.py"], "")
    write(tmp_path / "src/shop", {"data/a.csv": "1", "large.bin": "x" * 2**20, **skipped})
    assert sent() == {"shop/__init__.py": b"A = 1", "shop/data/a.csv": b"1"}
    assert "shop/large.bin" in caplog.text


def test_installed_library_is_not_sent(sent, tmp_path):
    (tmp_path / "src/shop-1.0.dist-info").mkdir()
    assert sent() is None


def test_editable_package_in_a_directory_of_another_name_is_sent(sent, tmp_path):
    write(tmp_path, {"lib/__init__.py": "B = 1"})
    spec = importlib.util.spec_from_file_location("shop", tmp_path / "lib/__init__.py")
    sys.modules["shop"] = importlib.util.module_from_spec(spec)
    assert sent() == {"shop/__init__.py": b"B = 1"}


def test_edit_causes_one_warning_and_is_sent_after_a_reload(sent, tmp_path, caplog):
    old = sent()
    write(tmp_path, {"src/shop/__init__.py": "A = 22"})
    assert sent() == sent() == old
    assert caplog.text.count("shop/__init__.py") == 1
    importlib.reload(sys.modules["shop"])
    assert sent() == {"shop/__init__.py": b"A = 22"}


def test_submodule_that_is_created_later_is_sent_once_imported(sent, tmp_path):
    sent()
    write(tmp_path, {"src/shop/later.py": ""})
    importlib.import_module("shop.later")
    assert "shop/later.py" in sent()


def test_worker_stores_a_package_named_like_an_installed_one_and_drops_old_files(tmp_path):
    store = ModuleStore(tmp_path)
    assert not store.put("agent", {"agent/__init__.py": b"", "agent/old.py": b""})
    assert store.put("agent", {"agent/__init__.py": b"A = 1"})
    assert [each.name for each in (tmp_path / MODULES_DIRECTORY).glob("*/*")] == ["__init__.py"]
