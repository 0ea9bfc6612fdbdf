"""The record of a submission, the versions that its tasks share, and reruns."""

import json

import pytest

from frameworks.jobs.core.api.submissions import recording
from frameworks.jobs.core.state import ledger, results
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.entry_scripts import CHDIR
from mesos_py.model.task_input import UPLOAD_PREFIX, upload_name
from mesos_py.v1.types_pb2 import VenvVersions
from tests.kit.gpu_world import GpuWorld

DAY_S = 86_400
GIT = {"commit": "a" * 40, "changed": True}
CODE = UPLOAD_PREFIX + "c" * 64
NEWER = VenvVersions(python="3.13.1", packages=["torch==2.1"])


def delete_job(world, number):
    world.delete(name := world.get(number)["job"])
    world.until(lambda: name not in world.shell.core.state.jobs)


def installed(process):
    """Return the packages that a task has."""
    info = process.info
    return list(
        (info.venv_versions if info.venv_versions.python else process.host.versions).packages
    )


def test_index_of_a_grid_is_repeated_with_its_code_and_versions_20_days_later():
    world = GpuWorld()
    host = world.add_gpu_host(2, gpu_model="a100")
    grid = {"lr": ["0.10", "1e-2"], "seed": ["1", "2", "3"]}
    fields = {"name": "lr", "gpus": 1, "grid": grid, "venv": True, "uris": [CODE]}
    number = world.submit("train --lr {lr} --seed {seed} run_s=5", {"git": GIT}, **fields)
    assert world.finish(number) == "succeeded"
    before = world.record(number)

    world.start_wall_s += 20 * DAY_S
    world.fail_over()
    host.versions = NEWER
    world.until(lambda: not world.shell.core.state.jobs)
    again = world.rerun(number, index=4)
    assert world.finish(again) == "succeeded"

    [task] = world.tasks_of(again)
    assert task.command == "train --lr 1e-2 --seed 2 run_s=5"
    assert [task.env[f"MESOS_PY_INSTANCE{s}"] for s in ("", "S")] == ["4", "6"]
    assert ([e.value for e in task.info.command.uris], installed(task)) == ([CODE], ["torch==2.0"])
    assert world.record(number) == before
    new = world.record(again)
    assert (new["name"], new["rerun_of"], new["git"]) == ("lr-rerun", "1_4", GIT)
    assert (new["resources"], new["packages"]) == (before["resources"], ["torch==2.0"])
    [index] = new["indices"]
    assert index["parameters"] == before["indices"][4]["parameters"] == {"lr": "1e-2", "seed": "2"}
    assert index["attempts"][0]["hosts"] == [{"name": "h0", "gpu_model": "a100"}]

    world.finish(third := world.rerun(again))
    assert (world.get(third)["name"], world.tasks_of(third)[0].index) == ("lr-rerun", 4)


@pytest.mark.parametrize("fields", [{}, {"instances": 2, "gang": True}], ids=["task", "gang"])
def test_record_lists_every_attempt_with_its_hosts(world, fields):
    number = world.submit("run_s=5 code=3", retries=2, cpus=2, **fields)
    world.until(lambda: len(world.record(number)["indices"][0]["attempts"]) == 2)
    assert world.record(number)["indices"][0]["attempts"][1]["end_time"] is None
    world.finish(number)
    world.fail_over()
    [index] = world.record(number)["indices"]
    assert (index["state"], index["exit_code"]) == ("failed", 3)
    hosts = [host["name"] for each in index["attempts"] for host in each["hosts"]]
    assert hosts == [each.host.name for each in world.tasks_of(number)]


def test_record_keeps_only_the_latest_attempts(world, monkeypatch):
    monkeypatch.setattr(results, "MAX_EARLIER", 2)
    world.finish(number := world.submit("run_s=1 code=1", retries=4))
    ids = [each["task_id"] for each in world.record(number)["indices"][0]["attempts"]]
    assert ids == [each.task_id for each in world.tasks_of(number)[-3:]]


def test_record_of_a_large_sweep_is_read_in_pages(world, monkeypatch):
    monkeypatch.setattr(recording, "PAGE_INDICES", 2)
    number = world.submit(instances=5, body={"hold": True})
    assert [each["index"] for each in world.record(number)["indices"]] == [0, 1, 2, 3, 4]
    assert [each["state"] for each in world.record(number, 3)["indices"]] == ["held"]


def test_record_and_listing_hold_no_credential(world):
    env = {"WANDB_API_KEY": "s3cret", "INDEX": "https://ann:s3cret@host/", "MAX_TOKENS": "7"}
    command = "HF_TOKEN=s3cret train --api-key 's3cret x' --lr 0.1 run_s=1"
    body = {"secrets": {"env": {"OTHER": "s3cret"}}}
    number = world.submit(
        command, body, env=env, secret_env=["OTHER"], uris=["http://h/a?sig=s3cret"]
    )
    world.finish(number)
    record = world.record(number)
    assert "s3cret" not in json.dumps([record, world.get(number)])
    assert record["command"] == "HF_TOKEN=*** train --api-key *** --lr 0.1 run_s=1"
    assert record["env"]["MAX_TOKENS"] == "7"
    world.finish(again := world.rerun(number))
    assert world.tasks_of(again)[0].command == command


def test_grid_hides_credentials_but_not_the_settings_of_a_program(world):
    command = "a --pad-token pad --sort-key loss data.key=x {api_key} {url} --token {t}"
    grid = {"api_key": ["s3cret"], "url": ["https://u:s3cret@h/x"], "t": ["s3cret"]}
    record = world.record(number := world.submit(command, grid=grid))
    assert record["command"] == command.replace("{t}", "***")
    assert "s3cret" not in json.dumps([record, world.get(number)])


def test_secrets_are_reused_until_the_job_is_deleted_and_must_then_be_given(world):
    number = world.submit(body={"secrets": {"env": {"KEY": "first"}}}, secret_env=["KEY"])
    world.finish(number)
    world.finish(second := world.rerun(number))
    for each in (number, second):
        delete_job(world, each)
    assert b"first" not in b"".join(world.shell.records.values())
    with pytest.raises(InvalidValue, match="KEY"):
        world.rerun(number)
    world.finish(world.rerun(number, secrets={"env": {"KEY": "new"}}))
    assert [each.env["KEY"] for each in world.launches()] == ["first", "first", "new"]


def test_rerun_of_an_index_takes_the_outputs_of_the_same_index_of_its_source(world):
    world.finish(parent := world.submit(instances=2, outputs=["out"]))
    world.finish(child := world.submit(instances=2, body={"outputs_from": {"number": parent}}))
    assert world.get(world.rerun(child, index=1))["outputs_from"] == f"{parent}_1"


def test_repeated_request_makes_one_rerun(world):
    number = world.submit()
    assert world.rerun(number, request_id="a") == world.rerun(number, request_id="a")


@pytest.mark.parametrize(
    ("fields", "reason"),
    [
        ({"body": {"credential": True}}, "such as sbatch"),
        ({"terminal": True}, "read a terminal"),
        ({"command": ["/bin/sh", "-c", CHDIR, "sh", "/home/ann", "true"]}, "'/home/ann'"),
        ({"uris": [CODE]}, "has deleted its uploaded files"),
    ],
)
def test_run_that_cannot_be_repeated_faithfully_is_refused(world, fields, reason):
    world.act(number := world.submit(**fields), "cancel")
    world.finish(number)
    world.shell.core.state.stored_uploads = {upload_name("other", "c" * 64)}
    with pytest.raises(Conflict, match=reason):
        world.rerun(number)
    assert world.listed() == [number]


def test_another_principal_cannot_repeat_a_run_to_get_its_secrets(world):
    world.principal = "ann"
    number = world.submit()
    world.principal = "ben"
    with pytest.raises(Conflict, match="belongs to 'ann'"):
        world.rerun(number)
    world.set_acls()
    with pytest.raises(NotFound):
        world.record(number)


def test_forgotten_submission_leaves_no_recipe(world, monkeypatch):
    monkeypatch.setattr(ledger, "MAX_HISTORY_BYTES", 1)
    for _ in range(2):
        world.finish(world.submit())
    assert {key.split("/")[3].lstrip("0") for key in world.stored("record")} == {"2"}


# --- Versions ------------------------------------------------------------------------------------


def test_later_indices_and_attempts_get_the_first_tasks_versions_after_a_failover(world):
    number = world.submit("run_s=20 code=1", instances=3, parallel=1, retries=1, venv=True)
    world.until(lambda: "packages" in world.record(number))
    for host in world.hosts.values():
        host.versions = NEWER
    world.fail_over()
    world.finish(number)
    assert [installed(each) for each in world.tasks_of(number)[1:]] == [["torch==2.0"]] * 5


@pytest.mark.parametrize("other", [NEWER, VenvVersions(python="3.12.9", packages=["torch==2.0"])])
@pytest.mark.parametrize("fields", [{}, {"gang": True}, {"command": "run_s=0"}])
def test_task_that_starts_with_other_versions_runs_again_without_a_retry(world, other, fields):
    world.hosts["h1"].versions = other
    number = world.submit(instances=2, cpus=2, venv=True, **fields)
    assert world.finish(number) == "succeeded"
    record, last = world.record(number), {each.index: each for each in world.tasks_of(number)}
    for each in last.values():
        got = each.info.venv_versions if each.info.venv_versions.python else each.host.versions
        assert (got.python, list(got.packages)) == (record["python"], record["packages"])


def test_run_that_must_not_run_twice_is_warned_of_other_versions(world):
    world.hosts["h1"].versions = NEWER
    world.finish(number := world.submit(instances=2, cpus=2, venv=True, rerun=False))
    assert len(world.tasks_of(number)) == 2
    assert "unlike the run's other tasks" in world.record(number)["warning"]
