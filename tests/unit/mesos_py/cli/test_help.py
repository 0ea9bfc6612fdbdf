"""The examples and sections in the commands' --help."""

import re
import shlex

import click
import pytest

from frameworks.jobs.cli.group import command as job
from frameworks.jobs.cli.run.command import command as run
from mesos_py.cli.main import group

pytestmark = pytest.mark.long

DAILY = [
    *["", "run", "local", "logs", "cp", "exec", "signal", "kill", "tasks", "top", "agents"],
    *["frameworks", "explain", "usage", "doctor", "drain", "roles", "roles set", "plan"],
    *["plan apply", "mpi run", "spark submit", "spark up", "flow run", "flow submit", "job"],
    *(f"job {name}" for name in job.commands),
]


def resolve(words):
    """Return the subcommand that `words` invoke, and its arguments."""
    command = group
    while isinstance(command, click.Group) and words:
        command, words = command.get_command(click.Context(command), words[0]), words[1:]
    return command, words


@pytest.mark.parametrize("line", [*(f"{name} --help" for name in DAILY), "run --help-all"])
def test_help_of_a_daily_command_opens_with_examples_that_parse(line, cli, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for file in ("plan.toml", "ring", "hpccinf.txt"):
        (tmp_path / file).touch()
    _usage, _summary, examples, *_ = cli(*line.split()).out.split("\n\n")
    assert examples.startswith("  Examples:\n")
    lines = re.findall(r"mesos-py ([^#>&)\n]*)", examples)
    assert lines
    for example in lines:
        command, arguments = resolve(shlex.split(example))
        command.make_context(example, arguments).close()


@pytest.mark.parametrize("name", DAILY)
def test_help_of_a_daily_command_lists_each_option_once_in_short_sections(name, cli):
    command, _ = resolve(name.split())
    text = cli(*name.split(), "--help-all" if command is run else "--help").out
    sections = re.findall(r"^\w.*:\n((?:  .*\n)+)", text, re.M)
    rows = [re.findall(r"^  (-[\w-]+)", section, re.M) for section in sections]
    options = [p for p in command.params if isinstance(p, click.Option) and not p.hidden]
    assert sum(map(len, rows)) == len([*options, "--help"])
    assert max(map(len, rows)) <= 12


def test_every_option_of_run_and_every_job_subcommand_has_a_section():
    options = [p for p in run.params if isinstance(p, click.Option) and not p.hidden]
    listed = ["--master", "--help-all", *" ".join(run.sections.values()).split()]
    assert sorted(listed) == sorted(max(each.opts, key=len) for each in options)
    assert sorted(" ".join(job.sections.values()).split()) == sorted(job.commands)
