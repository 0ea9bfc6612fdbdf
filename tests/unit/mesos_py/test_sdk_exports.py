"""The public names of `mesos_py`."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

import mesos_py

FORKING = "GRPC_ENABLE_FORK_SUPPORT"


def test_every_exported_sdk_name_resolves():
    for name in mesos_py.__all__:
        assert getattr(mesos_py, name) is not None
    assert set(mesos_py.__all__) <= set(dir(mesos_py))
    assert sorted(mesos_py._HOME) == sorted(set(mesos_py.__all__) - {"__version__"})


def test_unknown_sdk_export_raises_attribute_error():
    assert not hasattr(mesos_py, "Slave")


def test_package_is_marked_as_typed():
    assert (Path(mesos_py.__path__[0]) / "py.typed").is_file()


def test_importing_errors_or_resources_does_not_load_grpc():
    program = (
        "import sys; from mesos_py import InvalidValue, Resources; sys.exit('grpc' in sys.modules)"
    )
    subprocess.run([sys.executable, "-c", program], check=True, timeout=60)


@pytest.mark.parametrize(("given", "there"), [({}, "0"), ({FORKING: "1"}, "1")])
def test_sdk_import_disables_grpc_fork_support_unless_the_environment_configures_it(given, there):
    """Prevent gRPC's fork handlers from aborting about one in thirty `preexec_fn` subprocesses
    before `exec`.
    """
    environment = {name: text for name, text in os.environ.items() if name != FORKING}
    program = f"import mesos_py, os; print(os.environ['{FORKING}'])"
    ended = subprocess.run(
        [sys.executable, "-c", program],
        env={**environment, **given},
        check=True,
        capture_output=True,
        text=True,
        timeout=60,
    )
    assert ended.stdout.strip() == there
