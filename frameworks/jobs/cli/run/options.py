"""The options of `mesos-py run`. `fields` turns their values into a job."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import click

from mesos_py.cli.after_option import after_option, from_option
from mesos_py.cli.bare_numbers import note_size
from mesos_py.cli.env_option import HELP as VARIABLES_HELP
from mesos_py.cli.notify_options import notify_options
from mesos_py.cli.options import DURATION, TIME_LIMIT, master_option, priority_option, role_option
from mesos_py.cli.queue_options import queue_options
from mesos_py.cli.topology_option import topology_options
from mesos_py.cli.upload_option import upload_options

MAX_INSTANCES: Final = 10_000

_OPTIONS: Final[tuple[Callable[[Any], Any], ...]] = (
    master_option,
    click.option(
        "-d",
        "--detach",
        is_flag=True,
        help="Do not follow the run. Print its name for `mesos-py job`, and return at once.",
    ),
    click.option(
        "-n",
        "--instances",
        type=click.IntRange(1, MAX_INSTANCES),
        default=1,
        show_default=True,
        metavar="N",
        help="Number of instances to run in parallel.",
    ),
    click.option(
        "--grid",
        multiple=True,
        metavar="NAME=VALUE,...",
        help="Run one instance for each combination of values, which replace {NAME} in COMMAND and "
        "in --env. Repeatable.",
    ),
    click.option(
        "--parallel",
        type=click.IntRange(1),
        metavar="N",
        help="Run at most N instances at once.",
    ),
    click.option(
        "--cpus", type=float, default=1, show_default=True, help="CPU cores per instance."
    ),
    click.option(
        "--mem",
        callback=note_size,
        metavar="SIZE",
        help="Memory per instance in MB, or with a unit such as 2GB.  [default: up to 4GB per CPU]",
    ),
    click.option(
        "--disk",
        callback=note_size,
        metavar="SIZE",
        default="0",
        help="Disk per instance in MB, or with a unit such as 2GB.",
    ),
    click.option(
        "--gpus",
        type=str,
        metavar="[MODEL:]N",
        default=0,
        help="GPUs per instance, such as 2 or a100:2. Each brings up to 4 CPUs and 16GB "
        "by default.",
    ),
    click.option(
        "--resource",
        "resources",
        multiple=True,
        metavar="NAME=N",
        help="Another device or scalar resource per instance, such as fpgas=1. Repeatable.",
    ),
    click.option(
        "--ports",
        type=click.IntRange(0),
        default=0,
        metavar="N",
        help="Number of ports per instance, passed in $PORT, $PORT0, $PORT1, ... and $PORTS.",
    ),
    click.option(
        "-e",
        "--env",
        multiple=True,
        metavar="NAME[=VALUE]",
        help=VARIABLES_HELP,
    ),
    click.option(
        "--secret-env",
        multiple=True,
        metavar="NAME",
        help="Copy a local environment variable as a secret, hidden from listings. Repeatable.",
    ),
    click.option(
        "--secret-file",
        "secret_files",
        multiple=True,
        metavar="DEST=LOCALFILE",
        help="Provide a local file as a secret at DEST, relative to the sandbox. Repeatable.",
    ),
    click.option(
        "--uri",
        "uris",
        multiple=True,
        metavar="'URI [OPTION ...]'",
        help=(
            "Fetch URI into the sandbox before starting, and extract archives. Options: "
            "executable, cache, keep (do not extract), as=NAME. Repeatable."
        ),
    ),
    click.option(
        "--project/--no-project",
        default=None,
        help="Send the current project, without what Git ignores, and install the packages of its "
        "uv.lock or requirements.txt. --no-project also ignores the project's defaults.  "
        "[default: if its pyproject.toml has tool.mesos-py]",
    ),
    click.option(
        "--here",
        is_flag=True,
        help="Run in the current directory with the current environment, and send no files. The "
        "agents must have that directory.",
    ),
    click.option(
        "--output",
        "outputs",
        multiple=True,
        metavar="PATH",
        help="A file, folder or pattern that the command writes. The next attempt starts with "
        "it, on any agent, and without --detach it is copied back at the end. Repeatable.",
    ),
    upload_options,
    click.option(
        "--chdir",
        metavar="DIR",
        help="Working directory on the agent, absolute or relative to the sandbox.  "
        "[default: the sandbox]",
    ),
    click.option("-i", "--interactive", is_flag=True, help="Forward stdin to every instance."),
    click.option("-t", "--tty", is_flag=True, help="Run the command on a pseudo-terminal."),
    click.option(
        "--own-network",
        is_flag=True,
        help="Use a private network namespace. Its --ports are reachable at the agent's address.",
    ),
    click.option(
        "--rlimit",
        "rlimits",
        multiple=True,
        metavar="NAME=SOFT[:HARD]",
        help="POSIX resource limit, such as nofile=4096 or core=unlimited. Repeatable.",
    ),
    click.option("--name", help="Name of the run.  [default: the program name]"),
    role_option,
    priority_option,
    click.option(
        "--preemptible/--no-preemptible",
        help="Let other work preempt the instances, which may then use anything idle. They restart "
        "without using a retry.",
    ),
    click.option(
        "--pausable/--no-pause",
        "pausable",
        default=None,
        help="Let short work borrow CPUs. That slows the instances for at most 12 "
        "minutes per hour.  "
        "[default: pausable, except for gangs, with -i, -t, --ports or --health-cmd, and with a "
        "--time-limit of 10m or less]",
    ),
    click.option(
        "--spread",
        is_flag=True,
        help="Spread the instances over agents.  [default: pack them onto the fullest agents]",
    ),
    click.option(
        "--gang",
        is_flag=True,
        help="Start all instances at once or none. Each then ends independently.",
    ),
    click.option(
        "--together",
        is_flag=True,
        help="Like --gang, but the instances also fail, are preempted and are retried as one unit.",
    ),
    click.option(
        "--torch",
        is_flag=True,
        help="Train one model on all instances: set RANK, WORLD_SIZE and the other variables of "
        "PyTorch, torchrun, accelerate and Lightning. Implies --together.",
    ),
    click.option(
        "--per-agent",
        type=click.IntRange(1),
        metavar="N",
        help="Place at most N instances on one agent. Implies --together.",
    ),
    click.option(
        "--until-leader-exits",
        is_flag=True,
        help="When instance 0 succeeds, kill the others and exit with 0. Implies --together.",
    ),
    topology_options,
    click.option(
        "--image", help="OCI or Docker image to run the command in, on the agent's Docker or runc."
    ),
    click.option(
        "--containerizer",
        type=click.Choice(["runc"]),
        help="With --image: use runc even on agents that also have Docker.",
    ),
    click.option(
        "--registry-config",
        metavar="FILE",
        help="With --image: a Docker config.json with credentials for the pull, sent as a secret. "
        "Implies --containerizer runc.",
    ),
    click.option(
        "--volume",
        "volumes",
        multiple=True,
        metavar="SOURCE:TARGET[:ro]",
        help="Put a path of the agent into the sandbox, as in /data/imagenet:data. With --image, "
        "also mount a sandbox path or volume:NAME, anywhere. Repeatable.",
    ),
    click.option(
        "--network",
        metavar="NETWORK",
        help="With --image: host, bridge, none or a Docker network name.  [default: host]",
    ),
    click.option("--pull", is_flag=True, help="With --image: pull it even if the agent has it."),
    click.option(
        "--user", help="User to run as on the agents.  [default: the identity's, or yours]"
    ),
    click.option(
        "--host",
        "hosts",
        multiple=True,
        metavar="HOST",
        help="Run only on agents with this host name. Repeat to allow several.",
    ),
    click.option(
        "--retry",
        type=click.IntRange(0),
        default=0,
        metavar="N",
        help="Maximum number of retries for each failed instance, or with --together for the "
        "whole gang, on other agents if possible.",
    ),
    click.option(
        "--rerun/--no-rerun",
        default=None,
        help="Whether an instance runs again after a preemption, a drain or the loss of "
        "its agent.  [default: rerun]",
    ),
    click.option(
        "--retry-delay",
        "retry_delay_s",
        type=DURATION,
        help="Pause before the first retry; it doubles up to 60s.  [default: 500ms]",
    ),
    click.option(
        "--timeout",
        "timeout_s",
        type=DURATION,
        help="Cancel the run after this time, including any wait. The exit code is 124.",
    ),
    click.option(
        "--failover-timeout",
        "failover_timeout_s",
        type=DURATION,
        help="Cancel the run once this command has been suspended or out of contact for "
        "this long.  [default: never, or 10m while a task waits for the input of -i]",
    ),
    click.option(
        "--time-limit",
        "time_limit_s",
        type=TIME_LIMIT,
        help="Stop an instance that has run this long, with code 124. Instances with a limit can "
        "use resources that are booked for a later start. With 10m or less, they can borrow CPUs.",
    ),
    click.option(
        "--kill-signal",
        metavar="SIGNAL",
        help="Signal that asks an instance to stop, whatever the cause.  "
        "[default: the image's STOPSIGNAL, or SIGTERM]",
    ),
    click.option(
        "--kill-mode",
        type=click.Choice(["program", "main", "all"]),
        help="Who gets that signal first: the program below any scripts and launchers, the main "
        "process, or all processes.  [default: program]",
    ),
    click.option(
        "--kill-grace",
        "kill_grace_s",
        type=DURATION,
        help="Time between that signal and SIGKILL.  [default: 10s]",
    ),
    click.option(
        "--time-limit-notice",
        metavar="[SIGNAL@]DURATION",
        help="Send SIGUSR1, or SIGNAL, this long before the --time-limit, as in 5m or USR2@5m.",
    ),
    after_option(),
    from_option(),
    queue_options(),
    notify_options,
    click.option(
        "--max-failures",
        type=click.IntRange(1),
        metavar="N",
        help="Start no more instances once this many have failed.",
    ),
    click.option(
        "--preemption-signal",
        metavar="SIGNAL",
        help="The signal that stops a preempted instance.  [default: --kill-signal]",
    ),
    click.option(
        "--health-cmd",
        metavar="COMMAND",
        help="Health check command. An instance is killed if it repeatedly exits non-zero.",
    ),
    click.option(
        "--health-delay", type=DURATION, help="Delay before the first health check.  [default: 15s]"
    ),
    click.option(
        "--health-interval", type=DURATION, help="Time between health checks.  [default: 10s]"
    ),
    click.option(
        "--health-timeout", type=DURATION, help="Timeout for each health check.  [default: 20s]"
    ),
    click.option(
        "--health-grace",
        type=DURATION,
        help="How long to ignore failed health checks before the first success.  [default: 10s]",
    ),
    click.option(
        "--health-failures",
        type=click.IntRange(1),
        metavar="N",
        help="Number of consecutive failed health checks that kill an instance.  [default: 3]",
    ),
    click.option(
        "--shell/--no-shell",
        "shell",
        default=None,
        help="Run COMMAND in a shell.  [default: if it is a single argument]",
    ),
    click.option(
        "--prefix/--no-prefix",
        "prefix",
        default=None,
        help="Prefix each output line with the task name.  [default: with several instances]",
    ),
    click.option(
        "--pipe/--no-pipe",
        default=None,
        help="Give the command pipes, or the log files themselves.  [default: pipes]",
    ),
    # Eager, because other options print notes while they are parsed.
    click.option(
        "-q",
        "--quiet",
        is_flag=True,
        is_eager=True,
        help="Print no messages, except about missing output.",
    ),
)


def run_options[F: Callable[..., Any]](command: F) -> F:
    """Add all options of `run` to a command."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command
