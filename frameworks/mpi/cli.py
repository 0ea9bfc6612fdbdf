"""The `mesos-py mpi` command."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.cli.default_names import default_name
from mesos_py.cli.options import (
    DURATION,
    MEGABYTES,
    TIME_LIMIT,
    master_option,
    naming_the_default,
    priority_option,
    role_option,
)
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.cli.topology_option import same_of, topology_options
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from frameworks.mpi.settings import Settings

_ENV_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
MAX_RANKS: Final = 10_000


@click.group(short_help=SUMMARIES["mpi"])
def command() -> None:
    """Run MPI programs built with MPICH or Open MPI."""


@command.command(
    "run",
    cls=SectionedCommand,
    sections={
        "Ranks": "-n --ppn --cpus --mem --name --user",
        "Program and files": "--backend --image --file --uri --wdir --env",
        "Scheduling": "--role --priority --placement --same --prefer-same --scheduling",
        "Time": "--time-limit --timeout --start-timeout",
    },
    context_settings={"allow_interspersed_args": False},
)
@master_option
@click.option(
    "-n",
    "ranks",
    type=click.IntRange(1, MAX_RANKS),
    required=True,
    metavar="N",
    help="Number of ranks.",
)
@click.option(
    "--ppn", type=click.IntRange(1), metavar="N", help="Maximum number of ranks per agent."
)
@click.option("--cpus", type=float, default=1, show_default=True, help="CPU cores per rank.")
@click.option(
    "--mem",
    type=MEGABYTES,
    help="Memory per rank in MB, or with a unit such as 2GB.  [default: up to 4GB per CPU]",
)
@click.option(
    "--placement",
    type=click.Choice(["pack", "spread", "one-per-agent"]),
    default="pack",
    show_default=True,
    help="Use as few agents as possible, as many as possible, or exactly one per rank.",
)
@topology_options
@click.option(
    "--backend",
    type=click.Choice(["mpich", "openmpi"]),
    default="mpich",
    show_default=True,
    help="MPI implementation that the program was built with.",
)
@click.option(
    "--scheduling",
    type=click.Choice(["offers", "shared"]),
    default="offers",
    show_default=True,
    help="Collect offers for all ranks, or claim them in the shared cell state at once.",
)
@click.option("--image", help="Docker image to run the ranks in. It must include MPI.")
@role_option
@click.option("--user", help="User to run as on the agents.  [default: the identity's, or yours]")
@priority_option
@click.option(
    "--start-timeout",
    "start_timeout_s",
    type=DURATION,
    default="30s",
    show_default=True,
    help=(
        "Time limit for all ranks to start. The job also fails this long after a rank exits "
        "before MPI_Init."
    ),
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    help="Kill the job and exit with code 124 after this time, including any wait.",
)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=TIME_LIMIT,
    help="Kill the job when it has run this long, with code 124. A job with a limit can use "
    "resources that are booked for a later start.",
)
@click.option(
    "-l/--no-prefix",
    "--prefix/",
    "prefix",
    default=True,
    help="Prefix each output line with its rank, such as [3].  [default: prefix]",
)
@click.option(
    "-e",
    "--env",
    "env",
    multiple=True,
    metavar="NAME[=VALUE]",
    help=(
        "Set an environment variable for the ranks. NAME alone copies its local value. Repeatable."
    ),
)
@click.option(
    "--uri",
    "uris",
    multiple=True,
    metavar="'URI [OPTION ...]'",
    help=(
        "Fetch URI into each sandbox before starting. Options: executable, cache, keep (do "
        "not extract), as=NAME. Repeatable."
    ),
)
@click.option(
    "--file",
    "files",
    multiple=True,
    metavar="PATH",
    help="Copy a local file into each sandbox. Repeatable.",
)
@click.option(
    "--wdir",
    "directory",
    default="",
    help="Working directory of the ranks.  [default: the sandbox]",
)
@click.option(
    "--advertise-ip",
    "address",
    default="",
    help=(
        "IPv4 address of this machine that all agents can reach.  [default: from the route "
        "to the first agent]"
    ),
)
@click.option("--name", help="Job name.  [default: the program name]")
@click.option("-q", "--quiet", is_flag=True, help="Suppress mesos-py's own status messages.")
@click.argument("program", nargs=-1, required=True, type=click.UNPROCESSED)
def run(master: str | None, **options: Any) -> None:
    """Run PROGRAM as an MPI job and stream its output.

    \b
    Examples:
      mesos-py mpi run -n 8 /shared/bin/ring    # installed on every agent
      mesos-py mpi run -n 8 --file ring ./ring  # sent from this machine
      mesos-py mpi run -n 8 --ppn 2 --cpus 2 --mem 1GB /shared/bin/ring
      mesos-py mpi run -n 4 --backend openmpi --file hpccinf.txt hpcc

    PROGRAM must exist on every agent, or be copied with --file or --uri and run as ./PROGRAM.
    --backend must match the MPI that it was built with, which must also be installed on this
    machine. Stdin goes to rank 0.

    The job starts only when all ranks fit, and holds offers only briefly while it waits, or not at
    all with --scheduling shared. If a rank, proxy, agent or the launcher fails, the whole job is
    terminated.

    In a job of sbatch, salloc or srun, the ranks run as a step on that job's resources.

    Exits with the code of the first failed rank (128+N for signal N), 4 if the job was revoked or
    lost a proxy or agent, 5 if it exceeds the cluster or a limit of its role, 124 after
    --timeout or --time-limit, or 130 after Ctrl-C.
    """
    import asyncio

    from frameworks.mpi.runner import KILL_TIMEOUT_S, Runner
    from mesos_py.cli.deadline import Deadline
    from mesos_py.scheduler.default_sizes import default_mem
    from mesos_py.security.defaults import default_master
    from mesos_py.telemetry import logs

    _run_in_job(options)
    settings = build_settings(master or default_master(), options)

    async def go() -> int:
        return await Runner(settings).run()

    logs.setup("error")
    with (
        naming_the_default(master),
        Deadline(settings.timeout_s, "mesos-py mpi", KILL_TIMEOUT_S + 2) as deadline,
    ):
        if options["mem"] is None:
            with deadline.interrupting():
                mem = default_mem(settings.master, settings.role, options["cpus"])
            settings = build_settings(settings.master, options | {"mem": mem})
        code = asyncio.run(go())
    click.get_current_context().exit(code)


@command.command("guard", context_settings={"allow_interspersed_args": False})
@click.argument("words", metavar="COMMAND...", nargs=-1, required=True, type=click.UNPROCESSED)
def guard(words: tuple[str, ...]) -> None:
    """Run COMMAND here, and keep strangers out of each mpirun that it starts.

    \b
    Example:
      mesos-py mpi guard horovodrun -np 2 python train.py

    The launchers admit your account on this host, the hosts of the Slurm job that you are in, and
    the addresses in MESOS_PY_MPI_PEERS. Exits like COMMAND.
    """
    from frameworks.runtime import mpi_guard

    rule = os.environ.get(mpi_guard.RULE_VARIABLE) or mpi_guard.NETWORK
    os.execv(mpi_guard.HERE[0], [*mpi_guard.HERE, rule, *words])


def _run_in_job(options: dict[str, Any]) -> None:
    """Run the ranks in the caller's Slurm job and exit, if there is a job that can hold them."""
    from frameworks.mpi import in_job

    if number := in_job.number():
        context, typed = click.get_current_context(), click.core.ParameterSource.COMMANDLINE
        given = {name for name in context.params if context.get_parameter_source(name) == typed}
        if not (obstacle := in_job.obstacle(options, given)):
            context.exit(in_job.run(options, given, parse_env(options["env"])))
        text = f"asking for resources outside of job {number}: {obstacle}"
        click.echo(f"mesos-py mpi: warning: {text}", err=True)


def build_settings(master: str, options: dict[str, Any]) -> Settings:
    """Build the job settings from the options. Raises InvalidValue naming the option."""
    import ipaddress

    from frameworks.common.gang import GangRequest, Placement
    from frameworks.mpi.backends.named import BACKENDS
    from frameworks.mpi.files import validate_paths
    from frameworks.mpi.settings import Settings
    from frameworks.runtime.mpi_guard import ANY, PEERS_VARIABLE
    from mesos_py import Resources, docker_container
    from mesos_py.base.ids import check_role
    from mesos_py.cli.uri_option import uri_of
    from mesos_py.model.task_units import check_priority
    from mesos_py.pools.task_secrets import is_secure
    from mesos_py.resources.default_size import LEAST_MEM_MB
    from mesos_py.scheduler.needs import MIN_TIME_LIMIT_S
    from mesos_py.security.identity import Identity

    program = options["program"]
    if not program[0]:
        raise InvalidValue("PROGRAM", program[0], "must not be empty")
    mem = LEAST_MEM_MB if options["mem"] is None else options["mem"]
    amounts = {"cpus": options["cpus"], "mem": mem}
    try:
        each = Resources.of(None, **{key: value for key, value in amounts.items() if value != 0})
    except InvalidValue as error:
        raise InvalidValue(f"--{error.field}", error.value, error.reason) from None
    if not each:
        raise InvalidValue("--cpus", 0, "at least one of --cpus and --mem must be positive")
    files = validate_paths(options["files"])
    here = "/" in program[0] and not program[0].startswith("/")
    if here and not (files or options["uris"] or options["directory"] or options["image"]):
        why = "will not exist in the sandbox: copy it with --file or use an absolute path"
        raise InvalidValue("PROGRAM", program[0], why)
    if options["address"]:
        try:
            ipaddress.IPv4Address(options["address"])
        except ValueError:
            raise InvalidValue(
                "--advertise-ip", options["address"], "must be an IPv4 address"
            ) from None
    image, limit_s = options["image"], options["time_limit_s"]
    if limit_s is not None and limit_s < MIN_TIME_LIMIT_S:
        raise InvalidValue("--time-limit", limit_s, "must be at least 1ms")
    backend = BACKENDS[options["backend"]]()
    if image and backend.proxy_listens and os.environ.get(PEERS_VARIABLE) != ANY:
        reason = (
            "cannot be used with Open MPI, whose proxies in a container would start commands for "
            f"anyone. Use --backend mpich, or accept that with {PEERS_VARIABLE}='*'"
        )
        raise InvalidValue("--image", image, reason)
    same, is_preferred = same_of(options)
    return Settings(
        master=master,
        name=options["name"] or default_name(program, shell=False),
        backend=backend,
        request=GangRequest(
            options["ranks"],
            each,
            options["ppn"],
            Placement(options["placement"]),
            same,
            is_preferred,
        ),
        program=program,
        role=check_role("--role", options["role"]),
        user=options["user"] or "",
        secure=is_secure(Identity.from_environment()),
        env=parse_env(options["env"]),
        uris=[uri_of(text) for text in options["uris"]],
        files=files,
        container=docker_container(image, network="host") if image else None,
        directory=options["directory"],
        address=options["address"],
        priority=check_priority("--priority", options["priority"]),
        time_limit_s=limit_s,
        timeout_s=options["timeout_s"],
        start_timeout_s=options["start_timeout_s"],
        prefix=options["prefix"],
        quiet=options["quiet"],
        shared=options.get("scheduling") == "shared",
    )


def parse_env(items: Sequence[str]) -> dict[str, str]:
    """Parse --env values into a dictionary. Raises InvalidValue."""
    import os

    env = {}
    for item in items:
        name, equals, value = item.partition("=")
        if not _ENV_NAME.fullmatch(name):
            raise InvalidValue("--env", item, "must be NAME=VALUE")
        if not equals and name not in os.environ:
            raise InvalidValue("--env", item, "is not set in the environment; use NAME=VALUE")
        env[name] = value if equals else os.environ[name]
    return env
