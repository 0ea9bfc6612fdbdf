"""Run the tasks of a job step (one srun call inside a job) without contacting the master."""

from __future__ import annotations

import os
import resource
import signal
import sys
import time

from frameworks.slurm.core import batch, environment, signals, steps, values
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.options import Options
from frameworks.slurm.node import host
from frameworks.slurm.node.registry import Registry
from frameworks.slurm.node.streams import Streams

_AWAITED = {*signals.FORWARDED, signals.SUSPEND_STEPS, signal.SIGCHLD}
# A job script may start hundreds of steps at once. Waiting steps poll with backoff, so that the
# polling does not use up the job's CPUs.
_FIRST_POLL_S, _LAST_POLL_S = 0.05, 1.0


def run(options: Options, argv: list[str], own: Variables) -> int:
    """Wait for free resources in the job, run a step, and return its tasks' highest exit code."""
    sandbox = own[environment.JOB_DIRECTORY]
    registry = Registry(sandbox)
    job = registry.job()
    # Read the task and CPU counts from the environment, where a script or outer step may set them.
    if values.is_number(count := own.get("SLURM_NTASKS", "")) and int(count):
        job["SLURM_NTASKS"] = count
    if cpus := own.get("SRUN_CPUS_PER_TASK"):
        options = {"cpus-per-task": cpus} | options
    step = steps.Step(options, job)
    options = options | {"open-mode": batch.open_mode(job | options)}
    base = {name: value for name, value in job.items() if name.startswith("SLURM_")}
    base |= {name: own[name] for name in own.keys() - environment.inheritable(own).keys()}
    base |= environment.select(options.get("export", "ALL"), own)
    if "chdir" in options:
        host.enter(options["chdir"])
        base["PWD"] = os.getcwd()
    # An srun inside another step behaves as with --overlap. Otherwise it could wait forever for the
    # resources of the step that started it.
    number, tasks = _admit(step, registry, "overlap" in options or environment.IN_STEP in own)
    ranks: dict[int, int] = {}
    try:
        variables = [base | step.variables(number, tasks, rank) for rank in range(len(tasks))]
        # Raise the open file limit, because this process holds up to eight file descriptors per
        # task.
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (limits[1], limits[1]))
        streams = Streams(options, variables)
        for rank, task in enumerate(tasks):
            if not (pid := host.fork(streams.of_tasks[rank])):
                resource.setrlimit(resource.RLIMIT_NOFILE, limits)
                _become(task, argv, variables[rank], job)
            ranks[pid] = rank
        streams.start()
        codes = _wait(ranks, tasks, kills_on_failure=options.get("kill-on-bad-exit", "0") != "0")
        is_complete = streams.finish()
    finally:
        for pid in ranks:
            host.send(-pid, signal.SIGKILL)
        registry.remove_step()
    for rank, code in sorted(codes.items()):
        if code:
            how = f"Exited with exit code {code}" if code > 0 else signal.strsignal(-code)
            node = variables[rank]["SLURMD_NODENAME"]
            sys.stderr.write(f"srun: error: {node}: task {rank}: {how}\n")
    return max(int(not is_complete), *(c if c >= 0 else 128 - c for c in codes.values()))


def _admit(step: steps.Step, registry: Registry, overlaps: bool) -> tuple[int, list[steps.Task]]:
    delay_s = _FIRST_POLL_S
    while True:
        with registry:
            taken = {slot for slots in registry.steps().values() for slot in slots}
            if placement := step.place(set() if overlaps else taken):
                signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
                return registry.add_step([] if overlaps else placement.slots), placement.tasks
        time.sleep(delay_s)
        delay_s = min(delay_s * 1.1, _LAST_POLL_S)


def _become(task: steps.Task, argv: list[str], variables: Variables, job: Variables) -> None:
    """Execute a task in a forked child, or act as the local proxy for a task on another node."""
    try:
        if not task.node:
            host.execute(argv, variables | steps.visible_gpus(job["gpus"], task.gpus))
        from frameworks.slurm.node import remote

        port = int(job["ports"].split(",")[task.node])
        remote.stand_in(port, argv, variables, task.gpus)
    except Exception as error:
        sys.stderr.write(f"srun: error: {variables['SLURMD_NODENAME']}: {error}\n")
    finally:
        os._exit(1)


def _wait(
    ranks: dict[int, int], tasks: list[steps.Task], *, kills_on_failure: bool
) -> dict[int, int]:
    """Forward signals to the tasks until all have exited, and return each rank's exit code."""
    codes = {}
    while ranks:
        number = signal.sigwaitinfo(_AWAITED).si_signo
        for pid in list(ranks):
            if number != signal.SIGCHLD:
                suspends = number == signals.SUSPEND_STEPS and not tasks[ranks[pid]].node
                host.send(-pid, signal.SIGSTOP if suspends else number)
            elif (code := host.exit_code(pid)) is not None:
                codes[ranks.pop(pid)] = code
                host.kill_remains(pid)
        if kills_on_failure and any(codes.values()):
            for pid in ranks:
                host.send(-pid, signal.SIGKILL)
    return codes
