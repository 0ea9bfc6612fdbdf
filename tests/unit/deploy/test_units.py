"""The systemd units, including the settings that let tasks outlive their agent."""

import configparser
import re
from pathlib import Path

import pytest

from agent.flags import ENV_PREFIX as AGENT_PREFIX
from agent.flags import AgentFlags
from master.flags import ENV_PREFIX as MASTER_PREFIX
from mesos_py.base.exit_codes import of_error
from mesos_py.config.flags import flags_of
from mesos_py.errors import Conflict, InvalidValue, PortInUse

UNITS = Path(__file__).parents[3] / "deploy" / "systemd"
PREFIXES = {"master": MASTER_PREFIX, "agent": AGENT_PREFIX}


def unit(daemon: str) -> configparser.ConfigParser:
    parsed = configparser.ConfigParser(strict=False, interpolation=None)
    parsed.optionxform = str  # type: ignore[assignment,method-assign]
    parsed.read_string((UNITS / f"mesos-py-{daemon}.service").read_text())
    return parsed


@pytest.mark.parametrize("daemon", PREFIXES)
def test_systemd_unit_starts_the_daemon_with_its_config_and_state_directory(daemon):
    service = unit(daemon)["Service"]
    assert service["ExecStart"].split()[1:] == [daemon]
    text = (UNITS / f"mesos-py-{daemon}.service").read_text()
    assert f"Environment={PREFIXES[daemon]}CONFIG=/etc/mesos-py/{daemon}.conf\n" in text
    # The dash makes the file optional.
    assert service["EnvironmentFile"] == f"-/etc/default/mesos-py-{daemon}"
    # The work directory of the example configuration.
    assert service["StateDirectory"] == f"mesos-py/{daemon}"


@pytest.mark.parametrize("daemon", PREFIXES)
def test_systemd_unit_always_restarts_except_after_an_invalid_flag(daemon):
    parsed = unit(daemon)
    assert parsed["Service"]["Restart"] == "always"
    assert parsed["Unit"]["StartLimitIntervalSec"] == "0"
    prevented = {int(code) for code in parsed["Service"]["RestartPreventExitStatus"].split()}
    assert of_error(InvalidValue("port", "x", "is no port")) in prevented
    # Another process may release the port or directory later.
    assert of_error(PortInUse("taken", ip="127.0.0.1", port=5050)) not in prevented
    assert of_error(Conflict("taken", field="work-dir", value="/", pid="1")) not in prevented


def test_agent_unit_lets_tasks_outlive_the_agent():
    service = unit("agent")["Service"]
    assert service["KillMode"] == "process"
    assert service["Delegate"] == "yes"
    assert service["TasksMax"] == "infinity"
    # Under the hierarchy root, because tasks inside the unit's cgroup would block its restart.
    assert service["Environment"] == "MESOS_PY_AGENT_CGROUPS_ROOT=/mesos_py"
    # A private mount, user or device namespace would apply to the tasks too.
    assert not [key for key in service if re.match("Protect|Private|Restrict|NoNew|User", key)]


def test_agent_stop_timeout_exceeds_twice_the_executor_grace_period():
    (grace,) = (f for f in flags_of(AgentFlags) if f.name == "executor-shutdown-grace-period")
    assert grace.default is not None
    assert int(unit("agent")["Service"]["TimeoutStopSec"]) > 2 * grace.default


def test_systemd_units_lower_the_oom_score_without_disabling_the_oom_killer():
    """Avoid -1000, which would make a cgroup hang when it runs out of memory."""
    for daemon in PREFIXES:
        assert -1000 < int(unit(daemon)["Service"]["OOMScoreAdjust"]) < 0


def test_master_unit_runs_unprivileged():
    service = unit("master")["Service"]
    assert service["User"] == "mesos-py"
    assert service["CapabilityBoundingSet"] == ""
    assert service["ProtectSystem"] == "strict"
