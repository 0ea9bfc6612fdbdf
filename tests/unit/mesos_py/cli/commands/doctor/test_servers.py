"""How `doctor` judges the accounts, the GPUs and the address of a server."""

import pytest

from mesos_py.cli.commands.doctor import accounts, address, devices
from mesos_py.cli.commands.doctor.facts import Agent, Cluster, Probe, Unknown
from mesos_py.cli.commands.setup.own_name import with_address
from mesos_py.host.hosts_file import stale_line
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.inspection_pb2 import Host, Report

ANN = {"name": "ann", "uid": 1001, "exists": True, "is_local": True}
NO_ANN = {"name": "ann", "problem": "user 'ann' does not exist on this agent"}


def gpu2(state="connected", **fields):
    record = op.Response.GetAgents.Agent(agent_info={"hostname": "gpu2"}, state=state, **fields)
    return Agent("agent gpu2", record, Probe.missing(Unknown("")))


def check_accounts(*deviations, usual=ANN, mount="", error="", state="connected", **report):
    host = Host(deviations={"accounts": deviations, "error": error}, network_mount=mount)
    inspection = Report(hosts=[host], accounts=[usual], **report)
    return list(accounts.check(Cluster(agents=[gpu2(state)], inspection=inspection)))


def test_missing_account_is_a_problem_that_names_the_server_and_the_command():
    (found,) = check_accounts(NO_ANN)
    assert found[1:4] == ("agent gpu2", "problem", "has no account for ann")
    assert found.fix == "On gpu2, run `sudo useradd -m -s /bin/bash ann`."


@pytest.mark.parametrize(
    ("options", "advice"),
    [
        ({"mount": "/home"}, "--uid 1001 ann`"),
        ({"usual": ANN | {"is_local": False}}, "directory service, until `id -- ann` works"),
        ({"usual": {"name": "ann"}}, "security revoke @NAME"),
        ({"usual": {"name": "ann"}, "from_rules": ["ann"]}, "remove-rights"),
    ],
)
def test_advice_for_a_missing_account_depends_on_where_it_exists(options, advice):
    (found,) = check_accounts(NO_ANN, **options)
    assert advice in found.fix


def test_account_outside_the_denied_groups_of_a_server_is_a_problem_that_the_advice_solves():
    member, joining = ANN | {"groups": ["lab"]}, "sudo groupadd -f lab; sudo usermod -aG lab ann`."
    (missing,) = check_accounts(NO_ANN, usual=member)
    _, outside = check_accounts(ANN, usual=member, mount="/home")
    assert (outside.status, "cannot deny its GPUs to ann" in outside.message) == ("problem", True)
    assert missing.fix.endswith(joining)
    assert outside.fix.endswith(joining)


def test_account_name_is_quoted_in_the_command():
    name = {"name": "a;b"}
    (found,) = check_accounts(NO_ANN | name, usual=ANN | name)
    assert found.fix.endswith("/bin/bash 'a;b'`.")


def test_agent_that_cannot_switch_users_is_told_to_run_as_root():
    (found,) = check_accounts({"name": "ann", "exists": True, "problem": "this agent is not root"})
    assert (found.status, found.fix) == ("problem", "Run the agent as root.")


@pytest.mark.parametrize(("mount", "expected"), [("", ["ok"]), ("/data", ["ok", "warning"])])
def test_different_user_id_is_a_warning_only_with_shared_storage(mount, expected):
    assert [each.status for each in check_accounts(ANN | {"uid": 7}, mount=mount)] == expected


@pytest.mark.parametrize("options", [{"state": "unreachable"}, {"error": "slow"}, {"gaps": ["x"]}])
def test_accounts_that_could_not_be_checked_are_skipped(options):
    assert "skipped" in [each.status for each in check_accounts(**options)]


SET = {"is_configured": True, "on_bus": 2, "in_driver": 2}


@pytest.mark.parametrize(
    ("gpus", "status", "text"),
    [
        ({"driver_error": "not installed"}, "ok", "no NVIDIA GPU"),
        ({"is_chosen": True}, "ok", "its settings"),
        (SET, "ok", ""),
        ({"on_bus": 2, "in_driver": 2}, "problem", "`sudo mesos-py setup hosts gpu2`"),
        ({"in_driver": 1}, "problem", "has 1 NVIDIA GPU, but offers none"),
        ({"on_bus": 2, "driver_error": "not loaded"}, "problem", "Install or repair"),
        ({"on_bus": 1, "devices": ["a=b/c"]}, "problem", "agent.devices=a=b/c,gpus=nvidia.com/gpu"),
        (SET | {"in_driver": 1}, "problem", "the driver lists only 1"),
        (SET | {"in_driver": 0, "driver_error": "no answer"}, "skipped", "no answer"),
        (SET | {"late": 1}, "problem", "systemctl restart"),
        (SET | {"without_slices": 1}, "problem", "MIG"),
    ],
)
def test_gpu_that_is_not_offered_is_a_problem_unless_the_operator_chose_that(gpus, status, text):
    (found,) = devices.of_agent(gpu2(), Host(gpus=gpus))
    assert found.status == status
    assert text in f"{found.message} {found.fix}"


@pytest.mark.parametrize(
    ("cause", "status"),
    [
        *((cause, "problem") for cause in ("", "hardware", "driver", "failures")),
        *((cause, "warning") for cause in ("operator", "outside")),
    ],
)
def test_withheld_gpu_is_a_problem_unless_a_person_withholds_it(cause, status):
    agent = gpu2(devices=[{"name": "g", "problem": "why", "cause": cause}])
    assert [each.status for each in devices.of_agent(agent, Host(gpus=SET))] == [status]


@pytest.mark.parametrize("host", [Unknown("denied"), Host(error="its release is too old")])
def test_host_that_was_not_inspected_passes_no_check(host):
    verdicts = [*devices.of_agent(gpu2(), host), address.of_agent(gpu2(), host)]
    assert [each.status for each in verdicts] == ["skipped", "skipped"]


FROM_SETUP = with_address("127.0.0.1 localhost\n127.0.1.1 gpu2\n", ["gpu2"], "192.0.2.1")


@pytest.mark.parametrize(
    ("text", "own", "status"),
    [
        (FROM_SETUP, "192.0.2.1", "ok"),
        (FROM_SETUP, "192.0.2.2", "problem"),
        ("192.0.2.1 GPU2.example.org GPU2\n", "192.0.2.2", "warning"),
        ("127.0.1.1 gpu2\n192.0.2.1 gpu1 # gpu2\n# 192.0.2.1 gpu2\nff02::1 gpu2", "", "ok"),
    ],
)
def test_outdated_line_in_etc_hosts_is_a_problem_if_setup_wrote_it(text, own, status):
    found = address.of_agent(gpu2(), Host(stale_line=stale_line(text, {"gpu2"}, {own})))
    assert found.status == status
    assert ("`sudo mesos-py setup hosts gpu2`" in found.fix) == (status == "problem")
