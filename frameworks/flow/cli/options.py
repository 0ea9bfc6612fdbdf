"""The options that describe a job, and those that only `flow run` has."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import click

from mesos_py.cli.bare_numbers import note_size, note_time_limit
from mesos_py.cli.env_option import HELP as VARIABLES_HELP
from mesos_py.cli.options import DURATION
from mesos_py.cli.upload_option import upload_options

type _Decorator = Callable[[Callable[..., Any]], Callable[..., Any]]

SECTIONS: Final = {
    "Task": "--file --name --instances --role --user --env --image",
    "Resources": "--cpus --mem --disk --gpus --ports",
    "Placement": "--policy --input --bandwidth --rack-attribute --host --priority --restartable",
    "Files and output": "--upload --upload-exclude --uri --prefix --quiet",
    "Retries and time": "--retry --retry-delay --time-limit --timeout --failover-timeout",
}


def _combined(*decorators: _Decorator) -> _Decorator:
    def decorate(function: Callable[..., Any]) -> Callable[..., Any]:
        for decorator in reversed(decorators):
            function = decorator(function)
        return function

    return decorate


# Apart from --file, each parameter is named after the field of a job file that it sets.
job_options: Final = _combined(
    click.option(
        "-f",
        "--file",
        metavar="PATH",
        help="Job file in TOML or JSON. Options override its fields.",
    ),
    click.option("-n", "--instances", type=int, metavar="N", help="Number of tasks.  [default: 1]"),
    click.option("--cpus", type=float, help="CPU cores per task.  [default: 1]"),
    click.option(
        "--mem",
        callback=note_size,
        metavar="SIZE",
        help="Memory per task in MB, or with a unit.  [default: up to 4GB per CPU]",
    ),
    click.option(
        "--disk", callback=note_size, metavar="SIZE", help="Disk per task in MB, or with a unit."
    ),
    click.option(
        "--gpus", metavar="[MODEL:]N", help="GPUs per task, which raise the defaults above."
    ),
    click.option("--name", help="Job name.  [default: the program name]"),
    click.option("-e", "--env", multiple=True, metavar="NAME[=VALUE]", help=VARIABLES_HELP),
    click.option("--uri", "uris", multiple=True, help="Fetch URI into the sandbox. Repeatable."),
    click.option("--image", help="Docker image to run the command in."),
    click.option("--host", "hosts", multiple=True, help="Run only on this host. Repeatable."),
    click.option("--retry", "retries", type=int, metavar="N", help="Retries for each failed task."),
    click.option(
        "--time-limit",
        callback=note_time_limit,
        metavar="DURATION",
        help="Kill a task that has run this long. Such tasks can use resources held for larger "
        "ones.",
    ),
    click.option(
        "--priority",
        type=int,
        metavar="N",
        help="Rank among the jobs of one queue, from 0 (the default) to 20, highest first.",
    ),
    click.option(
        "--restartable",
        is_flag=True,
        default=None,
        help="Allow tasks to be preempted, migrated and restarted after losing their agent.",
    ),
    click.option(
        "--input",
        "inputs",
        multiple=True,
        metavar="HOST[,HOST...]:SIZE",
        help="With quincy: each instance reads SIZE of data that these hosts store. Repeatable.",
    ),
    click.option(
        "--bandwidth",
        type=float,
        metavar="MBIT/S",
        help="With network: the traffic that each instance causes.",
    ),
    click.argument("command", nargs=-1, type=click.UNPROCESSED),
)

run_options: Final = _combined(
    click.option(
        "--ports",
        type=click.IntRange(0, 65535),
        default=0,
        metavar="N",
        help="Number of ports per task, passed in $PORT, $PORT0, $PORT1, ... and $PORTS.",
    ),
    click.option(
        "--retry-delay",
        "retry_delay_s",
        type=DURATION,
        help="Pause before the first retry; it doubles up to 60s.  [default: 500ms]",
    ),
    upload_options,
    click.option(
        "--timeout",
        "timeout_s",
        type=DURATION,
        help="Kill all tasks and exit with code 124 after this time, including any wait.",
    ),
    click.option(
        "--failover-timeout",
        "failover_timeout_s",
        type=DURATION,
        default="10m",
        show_default=True,
        help="How long tasks keep running after this command is killed or loses the master.",
    ),
    click.option(
        "--prefix/--no-prefix",
        default=None,
        help="Prefix each output line with the task name.  [default: with several instances]",
    ),
    click.option(
        "-q",
        "--quiet",
        is_flag=True,
        # The callbacks of other options read this one.
        is_eager=True,
        help="Print no messages, except about missing output and tasks that never ran or are lost.",
    ),
)
