"""The main process of every job. It starts the script, and routes signals as Slurm does."""

import os
import signal
import sys
import time

from frameworks.runtime import mpi_guard
from frameworks.slurm.core import environment, file_names, signals
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import OutOfMemory, SlurmError
from frameworks.slurm.node import host, limits, memory, shells
from frameworks.slurm.node.mpi import guards
from frameworks.slurm.node.registry import Registry

_STOPS = {signal.SIGTERM, signals.PREEMPTION}
_AWAITED = {*signals.ROUTES, *_STOPS, signals.NOTICE, signal.SIGCHLD}
# How long a preempted job has to save its work between its `--signal` and SIGTERM. This time is
# part of the grace period.
_CHECKPOINT_S = 25
_POLL_S = 0.02
# How long an srun outside of the job has to fetch the last output of its step.
_FLUSH_S = 5
# The job of an srun ends if srun has not connected after this time.
_UNCLAIMED_S = 120
# A stop signal this close to the announced time limit is attributed to the limit.
_LIMIT_MARGIN_S = 5


class _Supervisor:
    """The supervisor of a batch script, which forwards signals and waits for the script to exit."""

    def __init__(self, shell: int, registry: Registry, settings: Variables, stderr: int) -> None:
        self._shell, self._registry, self._settings = shell, registry, settings
        self._stderr, self._limit_s = stderr, float("inf")
        self._notice = int(settings.get("signal", signals.TERMINATE_STEPS))
        self._is_stopping = False
        self._terminate_at_s: float | None = None

    def run(self) -> int:
        """Wait for the script and its steps, and return the script's exit code."""
        while (code := host.exit_code(self._shell)) is None:
            self._handle_signal(3600 if self._terminate_at_s is None else _POLL_S)
        if not self._is_stopping:
            self._send(signals.STEPS, signal.SIGTERM)
        # Wait for the remaining processes. A shell dies of SIGTERM at once, while its programs may
        # still be saving their work.
        deadline_s = time.monotonic() + signals.KILL_WAIT_S
        while time.monotonic() < deadline_s and (
            self._registry.steps() or (self._is_stopping and host.send(-self._shell, 0))
        ):
            self._handle_signal(_POLL_S)
        deadline_s = time.monotonic() + _FLUSH_S
        while time.monotonic() < deadline_s and self._registry.has_sessions():
            self._handle_signal(_POLL_S)
        self._registry.end_job()
        if self._is_stopping:
            host.send(-self._shell, signal.SIGKILL)
        elif host.send(-self._shell, 0) and not self._await_filters():
            return code or 1
        return code

    def _await_filters(self) -> bool:
        """End what the script has left behind, and return whether its output is complete."""
        from frameworks.slurm.node.leftovers import Leftovers

        leftovers = Leftovers(self._shell, os.devnull)
        while leftovers.advance():
            if signal.sigtimedwait(_STOPS, _POLL_S):
                leftovers.kill()
        if leftovers.notice:
            host.write_all(self._stderr, leftovers.notice.encode())
        return not leftovers.has_lost_output

    def _handle_signal(self, timeout_s: float) -> None:
        received = signal.sigtimedwait(_AWAITED, timeout_s)
        number = received.si_signo if received else 0
        if number in signals.ROUTES:
            self._send(*signals.ROUTES[number])
        elif number == signals.NOTICE:
            self._limit_s = time.monotonic() + float(self._settings.get("notice", "inf"))
            if "signal" in self._settings:
                self._send(*signals.ROUTES[self._notice])
        elif number in _STOPS and not self._is_stopping:
            self._announce(number)
            self._is_stopping, self._terminate_at_s = True, time.monotonic()
            if number == signals.PREEMPTION and self._send(*signals.ROUTES[self._notice]):
                self._terminate_at_s += _CHECKPOINT_S
        if self._terminate_at_s is not None and time.monotonic() >= self._terminate_at_s:
            self._terminate_at_s = None
            self._send(signals.EVERYTHING, signal.SIGCONT)
            self._send(signals.EVERYTHING, signal.SIGTERM)

    def _announce(self, number: int) -> None:
        # A process with both signals pending takes SIGTERM first.
        is_due = signals.NOTICE in signal.sigpending()
        is_due |= abs(time.monotonic() - self._limit_s) < _LIMIT_MARGIN_S
        cause = "PREEMPTION" if number == signals.PREEMPTION else "TIME LIMIT" if is_due else ""
        name, node = f"JOB {self._settings['SLURM_JOB_ID']}", self._settings["SLURMD_NODENAME"]
        host.announce_stop(self._stderr, name, node, cause)

    def _send(self, target: str, number: int) -> bool:
        """Signal the job's srun steps, the script's shell or both, depending on `target`.

        Each process gets the signal only once. Return whether the target was running.
        """
        if target == signals.SHELL:
            return host.send(self._shell, number)
        steps, is_suspension = self._registry.steps(), number == signal.SIGSTOP
        for srun in steps:
            if target == signals.STEPS or not self._is_in_shell_group(srun):
                host.send(srun, signals.SUSPEND_STEPS if is_suspension else number)
        return bool(steps) if target == signals.STEPS else host.send(-self._shell, number)

    def _is_in_shell_group(self, pid: int) -> bool:
        try:
            return os.getpgid(pid) == self._shell
        except ProcessLookupError:
            return False


def _script_command(path: str, settings: Variables) -> list[str]:
    """Return a command that runs the script with the interpreter from its shebang line.

    The script cannot be executed directly, because secret files may be on a noexec mount.
    """
    try:
        # Make the script executable, because some scripts run themselves, as in `srun $0 worker`.
        os.chmod(path, 0o500)
    except OSError:
        pass
    interpreter = os.fsdecode(host.read(path)[2:].partition(b"\n")[0]).strip().split(None, 1)
    interpreter = shells.for_script(interpreter, settings["commands"])
    count = sum(name.startswith("argument") for name in settings)
    return [*interpreter, path, *(settings[f"argument{n}"] for n in range(count))]


def _start_script(task: Variables, settings: Variables, variables: Variables) -> tuple[int, int]:
    """Start the batch script, and return its PID and its stderr."""
    path = f"{task['MESOS_SANDBOX']}/{environment.SCRIPT_FILE}"
    argv = _script_command(path, settings)
    host.enter(settings["chdir"])
    files = [host.open_stream(settings.get("input", os.devnull), variables, "read")]
    for pattern in file_names.patterns(settings):
        files.append(host.open_stream(pattern, variables, settings["open-mode"]))

    def run(given: Variables) -> None:
        limits.apply(settings.get("limits", ""))
        host.execute(argv, given | {"ENVIRONMENT": "BATCH", "HOSTNAME": task["HOST"]})

    signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    shell = (
        guards.start_script(run, files, variables) if guards.names_launcher(host.read(path)) else 0
    )
    if not shell and not (shell := host.fork(files)):
        run(variables)
    return shell, files[2]


def _start_holder(registry: Registry, command: str) -> int:
    """Start the process that takes the script's place for salloc or srun, and return its PID."""
    import select

    released = registry.open_release()
    signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    if not (pid := host.fork([])):
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        while not select.select([released], [], [], _UNCLAIMED_S)[0]:
            if command == "srun" and not registry.has_sessions():
                registry.release(1)
        os._exit(os.read(released, 1)[0])
    return pid


def _run(task: Variables) -> int:
    sandbox = task["MESOS_SANDBOX"]
    settings = environment.unpack(host.read(f"{sandbox}/{environment.SETTINGS_FILE}"))
    hosts, for_steps = [task["HOST"]], Variables()
    os.umask(int(settings["umask"]))
    # A job that starts again, such as after a preemption, must not erase its earlier output.
    is_restart = task.get("MESOS_PY_RESTARTS", "0") != "0"
    settings.setdefault("open-mode", "append" if is_restart else "truncate")
    if settings["SLURM_JOB_NUM_NODES"] != "1":
        from frameworks.slurm.node import gang

        if task["MESOS_PY_INSTANCE"] != "0":
            return gang.serve(task)
        hosts, for_steps = gang.gather(task)
    job = environment.of_job(settings, task, hosts) | environment.of_gpus(task, None, None)
    job |= {"SLURM_JOB_UID": str(os.getuid()), "SLURM_JOB_GID": str(os.getgid())}
    job[environment.JOB_DIRECTORY] = sandbox
    for_steps |= {k: v for k, v in settings.items() if k in ("open-mode", "step-gpus", "commands")}
    for_steps |= {"gpus": task.get("CUDA_VISIBLE_DEVICES", ""), "mem": task["MESOS_TASK_MEM"]}
    for_steps["gpu-ids"] = task.get("MESOS_PY_DEVICES_GPUS", "")
    rule, registry = guards.rule_of(for_steps), Registry(sandbox)
    variables = mpi_guard.blocked(host.restore_variables(settings, task) | job, rule)
    variables = guards.with_wrappers(variables, sandbox)
    profile = mpi_guard.blocked(job, rule) | {"PATH": variables["PATH"]}
    shells.save_profile(sandbox, profile, settings["chdir"])
    if "holder" in settings:
        shell, stderr = _start_holder(registry, settings["holder"]), 2
        registry.save_job(job | for_steps)
    else:
        registry.save_job(job | for_steps)
        shell, stderr = _start_script(task, settings, variables)
    code = _Supervisor(shell, registry, settings | job, stderr).run()
    # Check for OOM kills even after exit code 0, because scripts usually outlive a killed program.
    if kills := memory.oom_kills(task["MESOS_CONTAINER_ID"]) + memory.of_members(sandbox):
        reason = f"Out of memory: {kills} oom-kill event(s) in a job with {for_steps['mem']} MB"
        host.write_all(stderr, f"slurmstepd: error: {reason}\n".encode())
        raise OutOfMemory(reason)
    return code


def _report(task: Variables, error: SlurmError) -> None:
    """Report a failure's reason to the job scheduler, because the job may have no output file."""
    import site

    sys.stderr.write(f"{error}\n")
    site.main()
    from frameworks.jobs.client import JobClient

    index = 0 if "MESOS_PY_LEADER_HOST" in task else int(task["MESOS_PY_INSTANCE"])
    note = int(task["MESOS_PY_SUBMISSION"]), str(error).encode(errors="replace").decode(), [index]
    with JobClient.for_own_submission() as client:
        client.note(*note, cause="memory" if isinstance(error, OutOfMemory) else "error")


def main() -> None:
    """Run the job's script, and exit with the script's exit code or signal."""
    # Block the signals that are forwarded later. SIGTERM stays unblocked, so that a stop request
    # kills this process if the script has not started yet.
    signal.pthread_sigmask(signal.SIG_BLOCK, forwarded := (*signals.ROUTES, signals.NOTICE))
    for number in forwarded:
        # Install a no-op handler, because the agent looks for a process with a handler when it
        # delivers a signal.
        signal.signal(number, lambda *_: None)
    task = host.own_variables()
    try:
        host.exit_like(_run(task))
    except SlurmError as error:
        _report(task, error)
        sys.exit(1)
