"""The fake master of the command-line tests."""

from tests.unit.mesos_py.cli.conftest import make_master, master  # noqa: F401
