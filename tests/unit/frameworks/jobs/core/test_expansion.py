"""`expand_variables` in `env` and in list commands."""

import pytest

from frameworks.jobs.core.spec import parse_job
from mesos_py.errors import InvalidValue
from tests.kit.job_world.world import World, batch, service

PORTS = [{"name": "http", "host": 31005}]


def launch(job):
    world = World(1)
    warnings = world.apply(job)["warnings"]
    return world.until(world.alive)[0], warnings


def test_port_is_expanded_in_env_and_in_every_list_command():
    process, warnings = launch(
        service(
            command=["serve", "--port=$PORT", "$$5"],
            env={"URL": "//$HOST:${PORT_http}/", "HOST": "0.0.0.0"},
            health={"command": ["probe", "$PORT0"]},
            setup=[{"name": "shell", "command": "echo $$ $OTHER"}],
            sidecars=[{"name": "proxy", "command": ["proxy", "$PORT"], "env": {"TO": "$PORT"}}],
            ports=PORTS,
            expand_variables=True,
        )
    )

    info, sidecar = process.info, process.info.sidecars[0].command
    assert (process.spec.argv, warnings) == (["serve", "--port=31005", "$5"], [])
    assert process.env["URL"] == f"//{process.host.name}:31005/"
    assert info.health_check.command.arguments[1] == sidecar.arguments[1] == "31005"
    assert sidecar.environment.variables[0].value == "31005"
    assert info.setup[0].command.value == "echo $$ $OTHER"


def test_variables_of_a_start_stay_text():
    world = World(1)
    world.apply(batch(env={"RUN": "$MESOS_PY_RUN"}, expand_variables=True, paused=True))

    world.post("work", "start", env={"PRICE": "$HOST $"})

    [process] = world.until(world.alive)
    assert (process.env["RUN"], process.env["PRICE"]) == ("1", "$HOST $")
    assert not process.info.HasField("health_check")


def test_port_stays_text_with_a_warning_by_default():
    process, [warning] = launch(service(command=["serve", "$PORT"], ports=PORTS))

    assert process.spec.argv == ["serve", "$PORT"]
    assert warning.startswith("command[1]: '$PORT': $PORT stays as text")


@pytest.mark.parametrize(
    ("text", "reason"),
    [("$PORT_htp", "did you mean 'PORT_http'"), ("$KEY", "use a template"), ("5$", "dollar sign")],
)
def test_unknown_reference_is_refused(text, reason):
    with pytest.raises(InvalidValue, match=reason) as caught:
        parse_job(service(env={"A": text}, secret_env=["KEY"], ports=PORTS, expand_variables=True))

    assert (caught.value.field, caught.value.value) == ("env.A", text)


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"image": "web", "mounts": ["/home/$USER:/data"]}, ["mounts: $USER"]),
        ({"uris": ["/srv/web-${TAG:-1}.tgz"]}, ["uris: ${TAG:-1}"]),
        ({"env": {"PW": "${DB_PASSWORD}"}}, ["env.PW: ${DB_PASSWORD}"]),
        ({"env": {"PW": "${DB_PASSWORD}"}, "expand_variables": False}, []),
        ({"env": {"HASH": "$2a$10$AB"}, "require": {"hostname": "^a$|^B$"}}, []),
    ],
)
def test_apply_warns_about_local_variables_that_stay_as_text(fields, expected):
    warnings = World(0).apply(service(**fields))["warnings"]
    assert [each.partition(" stays as text")[0] for each in warnings] == expected
