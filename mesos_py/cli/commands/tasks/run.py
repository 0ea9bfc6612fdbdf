"""The `mesos-py run` command, which runs a command on the cluster and streams its output."""

from __future__ import annotations

import contextlib
import sys
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.cli import process
from mesos_py.cli.bare_numbers import note_size
from mesos_py.cli.env_option import HELP as VARIABLES_HELP
from mesos_py.cli.options import (
    DURATION,
    TIME_LIMIT,
    master_option,
    naming_the_default,
    priority_option,
    role_option,
)
from mesos_py.cli.running import local_files, stdio_options
from mesos_py.cli.running.command_line import RunCommand
from mesos_py.cli.running.detach_options import detach_options, refuse_detach_options
from mesos_py.cli.running.gang_options import gang_flag, gang_options, topology_of
from mesos_py.cli.running.help import SECTIONS, SIMILAR_OPTIONS
from mesos_py.cli.running.pause_options import pause_option
from mesos_py.cli.running.project_options import project_options, resolved
from mesos_py.cli.running.resource_options import gpu_defaults
from mesos_py.cli.running.spec_options import charged, spec_of
from mesos_py.cli.running.stop_options import stop_options
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.cli.upload_option import upload_options, uploaded
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Job
    from mesos_py.cli.running.runner import Settings
    from mesos_py.cli.running.shared import SharedOptions

MAX_INSTANCES: Final = 10_000
MAX_FAILOVER_S: Final = 365 * 86400.0
# A copy of the entry point in pyproject.toml, because reading installed entry points is slow.
_JOB_ENTRY_POINTS: Final = {"detach": "frameworks.jobs.cli.detach:submit"}


@click.command(
    cls=RunCommand,
    sections=SECTIONS,
    epilog=SIMILAR_OPTIONS,
    short_help=SUMMARIES["run"],
    context_settings={"allow_interspersed_args": False},
)
@master_option
@click.option(
    "-d",
    "--detach",
    is_flag=True,
    help="Submit a batch job that outlives this command, and print its name for `mesos-py job`.",
)
@click.option(
    "-n",
    "--instances",
    type=click.IntRange(1, MAX_INSTANCES),
    default=1,
    show_default=True,
    metavar="N",
    help="Number of instances to run in parallel.",
)
@click.option("--cpus", type=float, default=1, show_default=True, help="CPU cores per instance.")
@click.option(
    "--mem",
    callback=note_size,
    metavar="SIZE",
    help="Memory per instance in MB, or with a unit such as 2GB.  [default: up to 4GB per CPU]",
)
@click.option(
    "--disk",
    callback=note_size,
    metavar="SIZE",
    default="0",
    help="Disk per instance in MB, or with a unit such as 2GB.",
)
@click.option(
    "--gpus",
    type=str,
    metavar="[MODEL:]N",
    default=0,
    help="GPUs per instance, such as 2 or a100:2. Each brings up to 4 CPUs and 16GB by default.",
)
@click.option(
    "--resource",
    "resources",
    multiple=True,
    metavar="NAME=N",
    help="Another device or scalar resource per instance, such as fpgas=1. Repeatable.",
)
@click.option(
    "--ports",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="Number of ports per instance, passed in $PORT, $PORT0, $PORT1, ... and $PORTS.",
)
@click.option(
    "-e",
    "--env",
    multiple=True,
    metavar="NAME[=VALUE]",
    help=VARIABLES_HELP,
)
@click.option(
    "--secret-env",
    multiple=True,
    metavar="NAME",
    help="Copy a local environment variable as a secret, hidden from listings. Repeatable.",
)
@click.option(
    "--secret-file",
    "secret_files",
    multiple=True,
    metavar="DEST=LOCALFILE",
    help="Provide a local file as a secret at DEST, relative to the sandbox. Repeatable.",
)
@click.option(
    "--uri",
    "uris",
    multiple=True,
    metavar="'URI [OPTION ...]'",
    help=(
        "Fetch URI into the sandbox before starting, and extract archives. Options: "
        "executable, cache, keep (do not extract), as=NAME. Repeatable."
    ),
)
@project_options
@upload_options
@click.option(
    "--chdir",
    metavar="DIR",
    help="Working directory on the agent, absolute or relative to the sandbox.  "
    "[default: the sandbox]",
)
@click.option("-i", "--interactive", is_flag=True, help="Forward stdin to every instance.")
@click.option("-t", "--tty", is_flag=True, help="Run the command on a pseudo-terminal.")
@click.option(
    "--own-network",
    is_flag=True,
    help="Use a private network namespace. Its --ports are reachable at the agent's address.",
)
@click.option(
    "--rlimit",
    "rlimits",
    multiple=True,
    metavar="NAME=SOFT[:HARD]",
    help="POSIX resource limit, such as nofile=4096 or core=unlimited. Repeatable.",
)
@click.option("--name", help="Framework and task name.  [default: the program name]")
@role_option
@priority_option
@click.option(
    "--preemptible",
    is_flag=True,
    help="Let other work preempt the instances, which may then use anything idle. They restart "
    "without using a retry.",
)
@pause_option
@click.option(
    "--spread",
    is_flag=True,
    help="Spread the instances over agents.  [default: pack them onto the fullest agents]",
)
@click.option(
    "--scheduling",
    type=click.Choice(["offers", "shared"]),
    help="Wait for offers, or claim resources in the shared cell state with transactions.  "
    "[default: shared for a gang or with --precedence, otherwise offers]",
)
@gang_options
@click.option(
    "--precedence",
    type=int,
    metavar="N",
    help="Preempt tasks of lower precedence if resources are short. Other tasks have 0 by default.",
)
@click.option(
    "--image", help="OCI or Docker image to run the command in, on the agent's Docker or runc."
)
@click.option(
    "--containerizer",
    type=click.Choice(["runc"]),
    help="With --image: use runc even on agents that also have Docker.",
)
@click.option(
    "--registry-config",
    metavar="FILE",
    help="With --image: a Docker config.json with credentials for the pull, sent as a secret. "
    "Implies --containerizer runc.",
)
@click.option(
    "--volume",
    "volumes",
    multiple=True,
    metavar="SOURCE:TARGET[:ro]",
    help="With --image: mount an agent path, a relative sandbox path or volume:NAME. Repeatable.",
)
@click.option(
    "--network",
    metavar="NETWORK",
    help="With --image: host, bridge, none or a Docker network name.  [default: host]",
)
@click.option("--pull", is_flag=True, help="With --image: pull it even if the agent has it.")
@click.option("--user", help="User to run as on the agents.  [default: the identity's, or yours]")
@click.option(
    "--host",
    "hosts",
    multiple=True,
    metavar="HOST",
    help="Run only on agents with this host name. Repeat to allow several.",
)
@click.option(
    "--retry",
    type=click.IntRange(0),
    default=0,
    metavar="N",
    help="Maximum number of retries for each failed instance, or with --together for the "
    "whole gang, on other agents if possible.",
)
@click.option(
    "--rerun/--no-rerun",
    default=None,
    help="Whether an instance runs again after a preemption, a drain or the loss of its agent.  "
    "[default: rerun]",
)
@click.option(
    "--retry-delay",
    "retry_delay_s",
    type=DURATION,
    help="Pause before the first retry; it doubles up to 60s.  [default: 500ms]",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=DURATION,
    help="Kill all instances and exit with code 124 after this time, including any wait.",
)
@click.option(
    "--failover-timeout",
    "failover_timeout_s",
    type=DURATION,
    help="How long tasks keep running while this command is suspended or cannot reach the master.  "
    "[default: 10m]",
)
@click.option(
    "--time-limit",
    "time_limit_s",
    type=TIME_LIMIT,
    help="Stop an instance that has run this long, with code 124. Instances with a limit can use "
    "resources that are booked for a later start. With 10m or less, they can borrow CPUs.",
)
@stop_options
@detach_options
@click.option(
    "--health-cmd",
    metavar="COMMAND",
    help="Health check command. An instance is killed if it repeatedly exits non-zero.",
)
@click.option(
    "--health-delay", type=DURATION, help="Delay before the first health check.  [default: 15s]"
)
@click.option(
    "--health-interval", type=DURATION, help="Time between health checks.  [default: 10s]"
)
@click.option(
    "--health-timeout", type=DURATION, help="Timeout for each health check.  [default: 20s]"
)
@click.option(
    "--health-grace",
    type=DURATION,
    help="How long to ignore failed health checks before the first success.  [default: 10s]",
)
@click.option(
    "--health-failures",
    type=click.IntRange(1),
    metavar="N",
    help="Number of consecutive failed health checks that kill an instance.  [default: 3]",
)
@click.option(
    "--shell/--no-shell",
    "shell",
    default=None,
    help="Run COMMAND in a shell.  [default: if it is a single argument]",
)
@click.option(
    "--prefix/--no-prefix",
    "prefix",
    default=None,
    help="Prefix each output line with the task name.  [default: with several instances]",
)
@click.option(
    "--pipe/--no-pipe",
    default=None,
    help="Give the command pipes instead of log files, which `> /dev/stdout` would truncate.  "
    "[default: if COMMAND names /dev/stdout or /dev/stderr]",
)
# Eager, because other options print notes while they are parsed.
@click.option(
    "-q",
    "--quiet",
    is_flag=True,
    is_eager=True,
    help="Print no messages, except about missing output.",
)
@click.argument(
    "command", nargs=-1, type=click.UNPROCESSED, callback=stdio_options.command_or_shell
)
def command(master: str | None, **options: Any) -> int:
    """Run COMMAND on the cluster and stream its output.

    \b
    Examples:
      mesos-py run 'hostname; nproc'                 # a shell command
      mesos-py run -n 8 --mem 2GB -- uname -a        # eight instances
      mesos-py run --upload data ./job.sh            # a local script and its data
      mesos-py run --project -- python train.py      # a project and its packages
      mesos-py run --detach --retry 3 ./train.sh     # continues after you log out
      mesos-py run --image python:3.13 -- python -V  # in a container
      mesos-py run -it --cpus 2                      # an interactive shell

    A single argument runs in a shell ('sleep 1 && date'); several are executed directly (-- date
    +%s). Each instance gets MESOS_PY_INSTANCE (0, 1, ...) and MESOS_PY_INSTANCES in its
    environment. The members of a gang also get MESOS_PY_PEERS and MESOS_PY_LEADER_HOST.

    The command starts in an empty sandbox on an agent. --upload copies local files there, as does
    a COMMAND that starts with ./ for its program, except with --image. With -it, COMMAND defaults
    to a shell. Otherwise, with --image, it defaults to the image's ENTRYPOINT and CMD.

    Exits with the command's exit code, or 128+N if signal N terminated it. With several instances,
    the lowest-numbered one that failed sets the code, or with --together the first to fail. Code 4
    means that a task never ran or was lost, 5 that input or output is missing, and 124 that
    --timeout or --time-limit expired.

    Ctrl-C stops the tasks and waits for them to exit. A second Ctrl-C skips the wait.
    """
    options |= resolved(options) | gpu_defaults(master, options)
    if options["detach"]:
        # mesos_py must not import frameworks, so the function that submits is loaded by name.
        from mesos_py.base import plugins
        from mesos_py.cli.main import import_own_package

        import_own_package("frameworks")
        plugins.resolve("mesos_py.jobs", _JOB_ENTRY_POINTS, "detach")(master, options)
        return 0
    from mesos_py.cli.running.gang_job import GangJob
    from mesos_py.cli.running.job import Job
    from mesos_py.security.defaults import default_master

    refuse_detach_options(options)
    spec = charged(spec_of(options), quiet=options["quiet"])
    job = Job(spec) if spec.together is None else GangJob(spec)
    settings = settings_of(master or default_master(), job, options)
    return execute(master, job, settings, names_mem=options["mem"] is not None)


def _apply_default_mem(job: Job, settings: Settings) -> None:
    from dataclasses import replace

    from mesos_py.resources import Resources
    from mesos_py.scheduler.default_sizes import default_mem

    each = job.spec.each
    mem_mb = default_mem(settings.master, settings.framework.role, each.scalar("cpus"))
    job.spec = replace(job.spec, each=each.only("mem".__ne__) + Resources.of(mem=mem_mb))


def execute(master: str | None, job: Job, settings: Settings, *, names_mem: bool = True) -> int:
    """Run a job and return its exit code. `master` is the value of --master, if given.

    Unless the job `names_mem`, its instances get the cluster's default memory.
    """
    import asyncio

    from mesos_py.cli.deadline import Deadline
    from mesos_py.cli.running.runner import CONNECT_S, Runner
    from mesos_py.election.zookeeper.url import is_zookeeper
    from mesos_py.operator import OperatorClient
    from mesos_py.telemetry import logs
    from mesos_py.v1.operator_pb2 import Call

    async def go() -> tuple[int, str]:
        runner = Runner(job, settings, deadline)
        return await runner.run(), runner.framework_id

    process.resume_gc()
    logs.setup("error")
    files, program = settings.files, settings.program
    with (
        naming_the_default(master),
        Deadline(settings.timeout_s, program) as deadline,
        contextlib.ExitStack() as stack,
    ):
        if not job.spec.stdin:
            stack.enter_context(stdio_options.warning_of_unread_stdin(program))
        with deadline.interrupting():
            # Fail at once for addresses where nothing listens.  Any master answers GET_HEALTH,
            # and the subscription then waits for a leader.
            if not is_zookeeper(settings.master):
                with OperatorClient(settings.master, timeout_s=CONNECT_S) as client:
                    client.execute(Call(type=Call.GET_HEALTH))
            if not names_mem:
                _apply_default_mem(job, settings)
            user, quiet = settings.framework.user, settings.quiet
            sending = uploaded(
                files.paths,
                files.exclude,
                settings.master,
                user=user,
                program=program,
                quiet=quiet,
                project=files.project,
                outputs=job.spec.outputs,
            )
            for value in stack.enter_context(sending):
                job.spec.command.uris.add(value=value)
        code, framework_id = asyncio.run(go())
        if code and job.given_up is None and files.hint and not quiet:
            click.echo(f"{program}: {files.hint}", err=True)
    if job.spec.outputs:
        from mesos_py.cli.running.outputs import copy_back

        copy_code = copy_back(job, settings, framework_id)
        return code or copy_code
    return code


def settings_of(master: str, job: Job, options: dict[str, Any]) -> Settings:
    """Build the runner settings from the options. Raises InvalidValue naming the option."""
    from mesos_py.base.ids import check_role
    from mesos_py.cli.running.gang_placement import GangPlacement
    from mesos_py.cli.running.runner import FAILOVER_S, Settings
    from mesos_py.cli.running.shared import SharedPlacement
    from mesos_py.resources.gpus import count_gpus
    from mesos_py.v1.types_pb2 import FrameworkInfo

    failover_s = options.get("failover_timeout_s")
    if failover_s is not None and failover_s > MAX_FAILOVER_S:
        raise InvalidValue("--failover-timeout", failover_s, "must be at most 365 days")
    framework = FrameworkInfo(
        name=job.spec.name,
        user=options["user"] or "",
        role=check_role("--role", options["role"]),
        failover_timeout=FAILOVER_S if failover_s is None else failover_s,
    )
    framework.capabilities.add(type=FrameworkInfo.Capability.RESERVATION_REFINEMENT)
    framework.capabilities.add(type=FrameworkInfo.Capability.TASK_KILLING_STATE)
    if not job.spec.preemptible:
        # The master then reports a task on a cut-off agent as unreachable, and the run waits.
        framework.capabilities.add(type=FrameworkInfo.Capability.PARTITION_AWARE)
    if count_gpus(job.spec.each.scalars):
        framework.capabilities.add(type=FrameworkInfo.Capability.GPU_RESOURCES)
    else:
        framework.uses_gpu_surplus = True
    for host in options["hosts"]:
        if not host:
            raise InvalidValue("--host", host, "must not be empty")
    several = job.spec.instances > 1
    return Settings(
        master=master,
        framework=framework,
        hosts=options["hosts"],
        timeout_s=options["timeout_s"],
        prefix=options["prefix"] if options["prefix"] is not None else several,
        quiet=options["quiet"],
        bar=several and not options["quiet"] and sys.stderr.isatty(),
        shared=shared_options_of(options),
        placement=SharedPlacement if job.spec.together is None else GangPlacement,
        files=local_files.files_of(options),
    )


def shared_options_of(options: dict[str, Any]) -> SharedOptions | None:
    """Return the transaction options, or None to use offers. Raises InvalidValue."""
    from mesos_py.cli.running.shared import SharedOptions

    scheduling, precedence = map(options.get, ("scheduling", "precedence"))
    gang, topology = gang_flag(options), topology_of(options)
    implied_by = gang or ("--precedence" if precedence is not None else "")
    if implied_by and scheduling == "offers":
        raise InvalidValue("--scheduling", scheduling, f"{implied_by} requires shared")
    if not implied_by and scheduling != "shared":
        return None
    return SharedOptions(bool(gang), precedence or 0, precedence is not None, topology)
