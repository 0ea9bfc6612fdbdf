"""Common spellings of the frameworks' options."""

import pytest

from frameworks.mpi.cli import command as mpi
from frameworks.spark.cli import command as spark
from frameworks.torque.cli.flags import UpFlags
from frameworks.torque.cli.up import command as torque_up
from frameworks.webfarm.cli import command as webfarm
from frameworks.webfarm.options import ENV_PREFIX, FarmFlags
from mesos_py import InvalidValue
from mesos_py.config import flags


@pytest.mark.parametrize(
    ("command", "alias", "name", "rest"),
    [
        (mpi.commands["run"], "--advertise-ip", "address", ["-n", "1", "true"]),
        (spark.commands["up"], "--advertise-ip", "host", []),
        (spark.commands["submit"], "--advertise-ip", "host", ["app.py"]),
        (torque_up, "--min-workers", "min_nodes", []),
        (torque_up, "--max-workers", "max_nodes", []),
        (torque_up, "--job-mem", "job_mem_mb", []),
        (webfarm.commands["up"], "--min-workers", "min", []),
        (webfarm.commands["up"], "--max-workers", "max", []),
    ],
)
def test_command_line_option_alias_sets_the_original_option(command, alias, name, rest):
    with command.make_context("x", [alias, "7", *rest]) as context:
        assert context.params[name] == "7"


def test_option_alias_is_read_from_config_files_and_the_environment():
    environ = {"MESOS_PY_TORQUE_JOB_MEM": "2g"}
    text = '[torque]\nstate-dir = "s"\nmax-workers = 3\njob-mem-mb = 1'
    loaded = flags.load(UpFlags, "MESOS_PY_TORQUE_", environ=environ, config_text=text)
    assert (loaded.max_nodes, loaded.job_mem_mb) == (3, 2048)
    assert flags.unknown_variables(UpFlags, "MESOS_PY_TORQUE_", environ) == []


@pytest.mark.parametrize(
    "source",
    [
        {"config_text": "[webfarm]\nmax = 3\nmax-workers = 4"},
        {"environ": {f"{ENV_PREFIX}MAX": "3", f"{ENV_PREFIX}MAX_WORKERS": "4"}},
    ],
)
def test_option_and_its_alias_with_different_values_are_refused(source):
    with pytest.raises(InvalidValue, match="names: max, max-workers"):
        flags.load(FarmFlags, ENV_PREFIX, **source)
