"""Grids on the command line and in job files."""

import itertools
import json

import pytest

from frameworks.jobs.core.spec import grid, intake
from mesos_py.errors import InvalidValue


def test_indices_get_the_combinations_in_the_order_of_nested_loops():
    values = {"b": "12", "a": "xyz", "c": "+-"}
    found = [grid.parameters_of(values, index) for index in range(grid.size_of(values))]
    assert [tuple(each.values()) for each in found] == list(itertools.product(*values.values()))


def test_values_stay_text_in_arguments_and_variables(run, world, cli):
    values = ["0.10", "1e-4", "007", "a b;$(c)", "{x}", "[1,2]", "é"]
    listed = ",".join(each.replace(",", "\\,") for each in values)
    run(f"--grid 'v={listed}' --grid x=9 -e 'X=<{{x}}>' -- echo --v={{v}} '${{v}}' {{}}").running()
    tasks = sorted(world.launches(), key=lambda each: each.index)
    assert [list(each.info.command.arguments) for each in tasks] == [
        ["echo", f"--v={each}", "${v}", "{}"] for each in values
    ]
    assert {each.env["X"] for each in tasks} == {"<9>"}
    [listed] = json.loads(cli("job", "status", "1", "--json").out)["submissions"]
    assert [each["parameters"]["v"] for each in listed["records"]] == values
    assert "v=0.10 x=9" in cli("job", "status", "1").out
    assert "echo '--v={v}'" in cli("job", "submissions").out


def test_value_with_spaces_can_be_the_argument_of_a_shell_script(task):
    assert task("--grid 'v=a b' -- bash run.sh -c {v}").command.arguments[-1] == "a b"


def test_parallel_limits_how_many_run_at_once(run, world):
    run("--grid n=1,2,3,4,5 --parallel 2 'work {n}'")
    world.run_for(10)
    assert world.commands() == ["work 1", "work 2"]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("--grid lr -- a {lr}", "must be NAME=VALUE"),
        ("--grid lr=1,,2 -- a {lr}", "without an empty value"),
        ("--grid lr=1 --grid lr=2 -- a {lr}", "names lr twice"),
        ("--grid lr=1,2 -- a {lrr}", "is not used; write {lr}"),
        ("--grid lr=1,2 -n 2 -- a {lr}", "--instances"),
        ("--grid lr=1,2 --torch -- a {lr}", "cannot be combined with gang"),
        ("--grid h=[1,2],[3,4] -- a {h}", "write \\, for a comma"),
        ("--grid state=a,b -- a {state}", "is a column"),
        ("--grid lr=1,2 --uri /runs/{lr} -- a {lr}", "--uri: '{lr}'"),
        ("--grid 'v=a b,c' 'echo \"{v}\"'", "a shell would change this value"),
        ("--grid 'v=a;b' --chdir x 'echo {v}'", "a shell would change this value"),
        ("--grid 'v=a;b' -- bash -lc 'echo {v}'", "a shell would change this value"),
        ("--grid 'v=a;b' -- bash -c -e -- 'echo {v}'", "a shell would change this value"),
        ("--grid 'v=a;b' -- uv run bash -o pipefail -c 'echo {v}'", "a shell would change"),
        (" ".join(f"--grid {n}=1,2,3" for n in "abcdefghi") + " -- a", "19683 combinations"),
    ],
)
def test_grid_that_would_not_do_what_was_meant_is_refused(refusal, line, error):
    assert error in refusal(line)


def test_placeholder_without_a_parameter_gets_a_warning(cli):
    ended = cli("run", "-d", "--grid", "lr=1", "--", "a", "{lr}", "--seed={seed}")
    assert "'--seed={seed}' stays as text" in ended.err


def test_numbers_in_a_job_file_keep_their_text(cli, world, tmp_path):
    text = "command = 'work {opt.lr} {n}'\n[grid]\nopt.lr = [0.10, 1e-4]\nn = 3"
    (tmp_path / "a.toml").write_text(text)
    assert cli("job", "submit", "a.toml").code == 0
    world.run_for(5)
    assert world.commands() == ["work 0.10 3", "work 1e-4 3"]


def test_named_job_cannot_have_a_grid(world):
    job = {"name": "a", "type": "batch", "command": "a {n}", "grid": {"n": [1, 2]}}
    assert intake.read(job).spec.instances == 2
    with pytest.raises(InvalidValue, match="job submit"):
        world.apply(job)
