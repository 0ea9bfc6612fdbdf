"""Validation of job documents."""

import pytest

from frameworks.flow.core.jobs import Input, parse_job
from frameworks.flow.core.policies.spread import Spread
from mesos_py.errors import InvalidValue
from tests.kit.flow.cell import reads


def test_parse_job_applies_defaults_units_and_task_lists():
    job = parse_job({"command": "true", "mem": "2GB", "tasks": [{}, {"inputs": reads("1g", "a")}]})
    assert (job.instances, str(job.needs), job.restartable) == (2, "cpus:1;mem:2048", False)
    assert job.tasks[1].inputs == (Input(("a",), 1024.0),)


def test_job_parser_accepts_joined_emoji_names_and_integral_floats():
    job = parse_job({"command": "true", "name": "\U0001f469\u200d\U0001f52c", "priority": 2.0})
    assert (len(job.name), repr(job.priority)) == (3, "2")


@pytest.mark.parametrize(
    ("fields", "field", "reason"),
    [
        ({"command": None}, "command", "is required"),
        ({"command": []}, "command", "empty"),
        ({"command": " "}, "command", "empty"),
        ({"command": ["a", 1]}, "command[1]", "must be a string"),
        ({"command": "a\0"}, "command", "NUL"),
        ({"command": "\udc80"}, "command", "UTF-8"),
        ({"command": "x" * 70_000}, "command", "at most 65536"),
        ({"cpu": 1}, "cpu", "did you mean 'cpus'?"),
        ({"cpus": "2"}, "cpus", "must be a number"),
        ({"cpus": False}, "cpus", "must be a number"),
        ({"cpus": float("nan")}, "cpus", "finite"),
        ({"cpus": 0, "mem": 0}, "cpus", "positive"),
        ({"mem": "lots"}, "mem", "is not a size"),
        ({"gpus": 0.5}, "gpus", "integer"),
        ({"resources": {"ports": 1}}, "resources", "not a valid name"),
        ({"resources": {"fpga": -1}}, "resources.fpga", "above zero"),
        ({"instances": True}, "instances", "integer from 1 to 100000"),
        ({"instances": 3, "tasks": [{}]}, "instances", "number of tasks"),
        ({"tasks": []}, "tasks", "empty"),
        ({"tasks": [{}, {"cpus": 1}]}, "tasks[1].cpus", "allowed: inputs, env"),
        ({"priority": 21}, "priority", "from 0 to 20"),
        ({"restartable": "yes"}, "restartable", "true or false"),
        ({"name": "a\nb"}, "name", "control characters"),
        ({"env": {"A": 1}}, "env.A", "must be a string"),
        ({"env": {"A=B": ""}}, "env", "variable name"),
        ({"env": {"MESOS_PY_INSTANCE": "1"}}, "env", "set by the scheduler"),
        ({"hosts": []}, "hosts", "empty"),
        ({"hosts": "a"}, "hosts", "must be a list"),
        ({"bandwidth": float("inf")}, "bandwidth", "Mbit/s"),
        ({"inputs": [{"hosts": ["a"]}]}, "inputs[0]", "must have 'size'"),
        ({"inputs": reads(1, "\udc80")}, "inputs[0].hosts[0]", "UTF-8"),
        ({"priority": 1.5}, "priority", "integer"),
        ({"inputs": reads(0, "a")}, "inputs[0].size", "above 0"),
        ({"inputs": reads("15TB", "a") * 2}, "inputs", "20TB"),
        ({"tasks": [{"inputs": reads(1, "a ")}]}, "tasks[0].inputs[0].hosts[0]", "space"),
    ],
)
def test_invalid_job_field_is_rejected_naming_the_field_and_reason(fields, field, reason):
    with pytest.raises(InvalidValue) as caught:
        parse_job({"command": "true", **fields})
    assert caught.value.field == field
    assert reason in caught.value.reason


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"tasks": [{}, {"inputs": reads(1, "a")}]}, "inputs: 'a': requires --policy quincy"),
        ({"bandwidth": 5}, "bandwidth: 5.0: requires --policy network"),
    ],
)
def test_placement_policy_rejects_job_fields_that_it_would_ignore(fields, message):
    with pytest.raises(InvalidValue, match=message):
        Spread().check(parse_job({"command": "true", **fields}))
