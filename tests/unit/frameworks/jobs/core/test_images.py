"""Jobs that select runc or have registry credentials."""

import json

import pytest

from frameworks.jobs.cli.job_file import read_requests
from frameworks.jobs.cli.toml_output import as_toml
from frameworks.jobs.core.control.tasks import template_of
from mesos_py.errors import InvalidValue
from tests.kit.job_world.invariants import SECRET
from tests.kit.job_world.marathon import Marathon
from tests.kit.job_world.world import World, service

PRIVATE = service(image="registry.example/web", registry_config="config.json")


def login(password=SECRET):
    return {"registry_config": json.dumps({"auths": {"registry.example": {"auth": password}}})}


def stored_image(world):
    return template_of(world.shell.load().state.jobs["web"].current).container.mesos.image


def test_credentials_survive_edits_and_appear_in_no_view():
    world = Marathon(0)
    world.apply(PRIVATE, secrets=login())
    rotated = world.apply(PRIVATE, secrets=login(SECRET + "2"))
    world.apply(PRIVATE | {"cpus": 2})
    world.put({"instances": 2}, "web", force=True)

    assert [each["new"] for each in rotated["diff"]] == ["*** (changed)"]
    assert f"{SECRET}2".encode() in stored_image(world).docker.config.value.data
    views = [world.status(), world.history(), world.definition(), world.app("web"), world.audit]
    assert SECRET not in repr([views, world.shell.core.state.jobs])


@pytest.mark.parametrize("pull", [False, True])
def test_runc_job_is_a_mesos_container_for_marathon_clients(pull):
    world = Marathon(0)
    world.apply(service(image="web:1", containerizer="runc", docker={"force_pull": pull}))
    container = world.app("web")["container"]

    assert (container["type"], container["docker"]["forcePullImage"]) == ("MESOS", pull)
    assert container["docker"]["image"] == stored_image(world).docker.name == "web:1"


def test_registry_config_is_read_relative_to_the_job_file(tmp_path):
    (path := tmp_path / "web.toml").write_text(as_toml(PRIVATE))
    assert "config.json does not exist" in read_requests(str(path))[0][1][0]
    (tmp_path / "config.json").write_text(login()["registry_config"], encoding="utf-8-sig")

    assert login().items() <= read_requests(str(path))[0][0]["secrets"].items()


@pytest.mark.parametrize(
    ("job", "secrets", "field"),
    [
        (PRIVATE, {}, "registry_config"),
        (PRIVATE, {"registry_config": SECRET}, "registry_config"),
        (
            PRIVATE,
            {"registry_config": '{"auths": {"r": {}}, "credsStore": "x"}'},
            "registry_config",
        ),
        (PRIVATE | login(), {}, "registry_config"),
        (PRIVATE | {"registry_config": {"password": SECRET}}, {}, "registry_config"),
        (PRIVATE | {"docker": {"privileged": True}}, login(), "docker.privileged"),
        (PRIVATE | {"docker": {"parameters": ["pid=host"]}}, login(), "docker.parameters"),
        (PRIVATE | {"network": "overlay"}, login(), "network"),
        (PRIVATE | {"containerizer": "docker"}, login(), "containerizer"),
        (service(containerizer="runc"), {}, "containerizer"),
        (service(image="web"), login(), "secrets.registry_config"),
    ],
)
def test_invalid_image_setting_is_refused_without_showing_credentials(job, secrets, field):
    with pytest.raises(InvalidValue) as raised:
        World(0).apply(job, secrets=secrets)
    assert raised.value.field == field
    assert SECRET not in raised.value.message


def test_adding_a_sidecar_keeps_a_list_command_behind_the_entry_point():
    world = World(1)
    sidecars = [{"name": "logs", "command": "ship"}]
    world.apply(service(image="postgres", command=["-c", "fsync=on"], sidecars=sidecars))

    command = template_of(world.shell.load().state.jobs["web"].current).command

    assert (command.shell, command.value, command.arguments) == (False, "", ["-c", "fsync=on"])


@pytest.mark.parametrize(
    ("name", "reason"),
    [(each, "variables") for each in ("web:${TAG}", "$REGISTRY/web", "web:{{ tag }}")]
    + [(each, "must be") for each in ("web:", "Web", "web:a/b", "docker://web", "web@sha256:1")],
)
def test_dry_run_refuses_an_invalid_image_name(name, reason):
    jobs = {"image": service(image=name)}
    for key in ("setup", "sidecars"):
        jobs[f"{key}[0].image"] = service(**{key: [{"name": "a", "command": "b", "image": name}]})
    for field, job in jobs.items():
        with pytest.raises(InvalidValue, match=reason) as error:
            World(0).apply(job, dry_run=True)
        assert (error.value.field, error.value.value) == (field, name)


@pytest.mark.parametrize(
    "name",
    ["Host:5000/a__b/c--d:V1.2", "[::1]:5000/web", f"sha256:{'a' * 64}", f"a:1@sha256:{'a' * 64}"],
)
def test_unusual_image_names_of_docker_are_accepted(name):
    assert World(0).apply(service(image=name))["created"]


def test_stored_job_with_an_invalid_image_name_still_loads(monkeypatch):
    world = World(0)
    with monkeypatch.context() as patch:
        patch.setattr("frameworks.jobs.core.spec.images.check", lambda job: None)
        world.apply(service(image="web:${TAG}"))
    world.fail_over()
    assert world.apply(service(image="web:1"))["version"] == 2
