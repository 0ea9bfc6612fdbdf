"""Run the tasks of a job step on the job's first node, without contacting the master."""

from __future__ import annotations

import contextlib
import os
import resource
import signal
import sys
import threading
import time
from typing import TYPE_CHECKING

from frameworks.runtime import mpi_guard
from frameworks.slurm.core import environment, step_options, steps, values
from frameworks.slurm.core.environment import IN_STEP, Variables
from frameworks.slurm.core.errors import SlurmError, invalid
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host, limits
from frameworks.slurm.node.mpi import detection, guards
from frameworks.slurm.node.registry import Registry
from frameworks.slurm.node.running import AWAITED, RunningStep
from frameworks.slurm.node.streams import Streams
from frameworks.slurm.node.task_process import TaskProcess

if TYPE_CHECKING:
    from frameworks.slurm.node.mpi.world import World

_MAX_PROGRAMS_BYTES = 2**20

# A job script may start hundreds of steps at once. Waiting steps poll with backoff, so that the
# polling does not use up the job's CPUs.
_FIRST_POLL_S, _LAST_POLL_S = 0.05, 1.0
_MPI_HINT = (
    "srun: error: the tasks call MPI_Init, but srun cannot tell which MPI they use. Pass "
    "--mpi=pmix for Open MPI or --mpi=pmi2 for MPICH, with its mpirun on PATH. --mpi=none turns "
    "this check off\n"
)


def _read_programs(path: str) -> str:
    """Return the content of a `--multi-prog` file."""
    if len(content := host.read(path, _MAX_PROGRAMS_BYTES + 1)) > _MAX_PROGRAMS_BYTES:
        raise invalid("multi-prog", path, f"is larger than {_MAX_PROGRAMS_BYTES >> 20} MB")
    return os.fsdecode(content)


def run(options: Options, argv: list[str], own: Variables) -> int:
    """Wait for free resources in the job, run a step, and return its tasks' highest exit code."""
    registry = Registry(own[environment.JOB_DIRECTORY])
    whole = registry.job()
    job = steps.seen_from_outside(whole) if "jobid" in options else dict(whole)
    # Read the task and CPU counts from the environment, where a script or outer step may set them.
    if values.is_number(count := own.get("SLURM_NTASKS", "")) and int(count):
        job["SLURM_NTASKS"] = count
    step = steps.Step(options, job)
    if "test-only" in options:
        return 0
    options = options | {"open-mode": step_options.open_mode(job | options)}
    base = mpi_guard.blocked(_base_variables(options, job, own), guards.rule_of(job))
    with contextlib.ExitStack() as stack:
        number, tasks = _admit(step, registry, options, own, stack)
        commands = [argv] * len(tasks)
        if "multi-prog" in options:
            commands = step_options.multi_prog(_read_programs(argv[0]), len(tasks), argv[1:])
        variables = [base | step.variables(number, tasks, rank) for rank in range(len(tasks))]
        path = f"{job.get('commands', os.path.dirname(sys.argv[0]))}:{own.get('PATH', os.defpath)}"
        of_job = _slurm_part(whole) | base | {"PATH": guards.without_wrappers(path)}
        world = _join_mpi(options, commands[0], variables, of_job, job, stack)
        if "pty" in options and IN_STEP not in own:
            # The steps that are typed in an interactive shell share out the job as in a script.
            del variables[0][IN_STEP]
        wanted = limits.own(step_options.limit_names(options))
        # Raise the open file limit, because this process holds up to eight file descriptors per
        # task.
        files = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (files[1], files[1]))
        streams, running = Streams(options, variables), RunningStep(options, variables)
        stack.callback(running.send, signal.SIGKILL)
        for rank, task in enumerate(tasks):
            pty = "pty" in options and not rank
            if not (pid := host.fork(streams.of_tasks[rank])):
                resource.setrlimit(resource.RLIMIT_NOFILE, files)
                _become(task, commands[rank], variables[rank], job, wanted, pty=pty)
            process = TaskProcess(pid, streams.of_tasks[rank][0])
            running.add(rank, process, is_stand_in=pty or task.node > 0)
        streams.start()
        if world:
            threading.Thread(target=world.copy_messages, daemon=True).start()
        code = running.wait(world.exit_code if world else None)
        is_complete = streams.finish()
    if own.get(IN_STEP) != environment.FOR_MPI:
        running.report()
    is_blocked = variables[0].items() >= environment.MPI_BLOCKERS.items()
    if code and is_blocked and streams.saw_mpi_failure:
        sys.stderr.write(_MPI_HINT)
    return max(int(not is_complete), code)


def _slurm_part(job: Variables) -> Variables:
    return {name: value for name, value in job.items() if name.startswith("SLURM_")}


def _base_variables(options: Options, job: Variables, own: Variables) -> Variables:
    """Enter the step's directory, and return the variables that all of its tasks share."""
    base = _slurm_part(job)
    base |= {name: own[name] for name in own.keys() - environment.inheritable(own).keys()}
    base |= environment.select(options.get("export", "ALL"), own)
    if "chdir" in options:
        host.enter(options["chdir"], f" on {job['SLURM_JOB_NODELIST'].partition(',')[0]} (see -D)")
        base["PWD"] = os.getcwd()
    base.setdefault("SLURM_LAUNCH_NODE_IPADDR", job.get("address", "127.0.0.1"))
    return dict(base.items() - environment.MPI_BLOCKERS.items())


def _admit(
    step: steps.Step,
    registry: Registry,
    options: Options,
    own: Variables,
    stack: contextlib.ExitStack,
) -> tuple[int, list[steps.Task]]:
    # An srun inside another step behaves as with --overlap. Otherwise it could wait forever for the
    # resources of the step that started it.
    overlaps = "overlap" in options or "pty" in options or IN_STEP in own
    delay_s, end_s = _FIRST_POLL_S, time.monotonic() + values.number(options, "immediate")
    while True:
        with registry:
            taken = {slot for slots in registry.steps().values() for slot in slots}
            if placement := step.place(set() if overlaps else taken):
                signal.pthread_sigmask(signal.SIG_BLOCK, AWAITED)
                # The daemons of a step's MPI launcher must not get the job's signals.
                if own.get(IN_STEP) == environment.FOR_MPI:
                    return 0, placement.tasks
                number = registry.add_step([] if overlaps else placement.slots)
                stack.callback(registry.remove_step)
                return number, placement.tasks
        if "immediate" in options and time.monotonic() >= end_s:
            raise SlurmError("Unable to create step: Requested nodes are busy")
        if "jobid" in options and "quiet" not in options and delay_s == _FIRST_POLL_S:
            sys.stderr.write("srun: waiting for the job's other steps; --overlap starts at once\n")
        time.sleep(delay_s)
        delay_s = min(delay_s * 1.1, _LAST_POLL_S)


def _join_mpi(
    options: Options,
    argv: list[str],
    variables: list[Variables],
    of_job: Variables,
    job: Variables,
    stack: contextlib.ExitStack,
) -> World | None:
    """Add MPI's variables to those of each task, and return the world if the tasks need one."""
    kind, world = step_options.mpi_type(options), None
    # The other tasks of an interactive shell end at once, so they cannot join a world.
    is_shell = "pty" in options and argv[0].endswith("sh") and all(w[:1] == "-" for w in argv[1:])
    if kind == "none" or is_shell or detection.has_launcher(argv):
        return None
    added = [environment.MPI_BLOCKERS if len(variables) > 1 else {}] * len(variables)
    if launcher := detection.launcher_for(argv, of_job, kind, len(variables)):
        from frameworks.slurm.node.mpi.world import World

        hosts = [each["SLURMD_NODENAME"] for each in variables]
        world = World(launcher, hosts, of_job, job)
        stack.callback(world.close)
        added = world.ranks()
        if len(set(hosts)) == 1:
            defaults = mpi_guard.ONE_HOST_VARIABLES.items()
            added = [{k: of_job.get(k, v) for k, v in defaults} | each for each in added]
    for each, more in zip(variables, added, strict=True):
        each.update(more)
    return world


def _become(
    task: steps.Task,
    argv: list[str],
    variables: Variables,
    job: Variables,
    own_limits: str,
    *,
    pty: bool,
) -> None:
    """Execute a task in a forked child, or stand in for a task on another node or terminal."""
    here = {"CUDA_VISIBLE_DEVICES": job["gpus"], "MESOS_PY_DEVICES_GPUS": job.get("gpu-ids", "")}
    try:
        host.drop_terminal()
        if not task.node and not pty:
            own = environment.for_step(variables, here, task.gpus, task.step_gpus)
            guards.execute_task(argv, own)
        from frameworks.slurm.node import stand_in

        request = stand_in.request_for(argv, variables, own_limits, pty=pty)
        request |= {"gpus": task.gpus, "step-gpus": task.step_gpus}
        port = int(job["ports"].split(",")[task.node]) if task.node else 0
        here["MESOS_SANDBOX"] = variables[environment.JOB_DIRECTORY]
        stand_in.become(port, request, {name: value for name, value in here.items() if value})
    except Exception as error:
        sys.stderr.write(f"srun: error: {variables['SLURMD_NODENAME']}: {error}\n")
    finally:
        os._exit(1)


def main() -> None:
    """Run the step of an srun outside of the job. The arguments are NAME=VALUE... -- COMMAND."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    end = sys.argv.index("--")
    options = dict(each.split("=", 1) for each in sys.argv[1:end])
    try:
        code = run(options, sys.argv[end + 1 :], host.own_variables())
    except (SlurmError, OSError) as error:
        sys.stderr.write(f"srun: error: {error}\n")
        code = 1
    os._exit(code)
