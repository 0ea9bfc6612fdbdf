"""The files in the sandbox through which the launcher and the srun calls of a job cooperate.

Each running srun keeps a lock on a file named after its PID. The file lists the step's *slots*,
which are the CPUs, GPUs and memory that the step holds. The kernel drops the lock when the process
ends, so a killed srun frees its slots.
"""

import fcntl
import os
import time

from frameworks.slurm.core import environment
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import host


class Registry:
    """The sandbox files that describe a job and its running srun steps."""

    def __init__(self, sandbox: str) -> None:
        self._job, self._steps = f"{sandbox}/slurm_job", f"{sandbox}/slurm_steps"
        self._sandbox, self._counter = sandbox, -1
        self._release, self._sessions = f"{sandbox}/slurm_release", f"{sandbox}/slurm_sessions"

    def save_job(self, job: environment.Variables) -> None:
        """Store what srun needs to know about the job."""
        with open(draft := f"{self._job}.{os.getpid()}", "wb") as file:
            file.write(environment.pack(job))
        os.replace(draft, self._job)

    def end_job(self) -> None:
        """Tell the job's sessions that the launcher is about to exit."""
        if os.path.exists(self._sessions):
            os.unlink(self._job)

    def has_job(self) -> bool:
        """Return whether this is the first node of a job that is ready for steps."""
        return os.path.exists(self._job)

    def job(self) -> environment.Variables:
        """Return what `save_job` has stored."""
        return environment.unpack(host.read(self._job))

    def wait_for_job(self) -> None:
        """Wait until the launcher has connected the job's nodes. Raises SlurmError."""
        if not os.path.exists(f"{self._sandbox}/{environment.SETTINGS_FILE}"):
            raise SlurmError("the job is not from sbatch, salloc or srun; use `mesos-py exec`")
        while not self.has_job():
            time.sleep(0.02)

    def open_release(self) -> int:
        """Return a descriptor from which the exit code of `release` can be read."""
        os.mkfifo(self._release, 0o600)
        return os.open(self._release, os.O_RDWR)

    def release(self, code: int) -> None:
        """End a job that has no script."""
        os.write(os.open(self._release, os.O_RDWR), bytes([code]))

    def add_session(self) -> None:
        """Register this process as the `session` of an srun outside of the job."""
        fcntl.lockf(os.open(self._sessions, os.O_RDWR | os.O_CREAT, 0o600), fcntl.LOCK_SH)

    def has_sessions(self) -> bool:
        """Return whether a process that has called `add_session` is running."""
        try:
            with open(self._sessions, "r+b") as file:
                fcntl.lockf(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            return not isinstance(error, FileNotFoundError)
        return False

    def steps(self) -> dict[int, list[str]]:
        """Return the resources that each running step holds, by the PID of its srun."""
        found = {}
        for name in os.listdir(self._steps) if os.path.isdir(self._steps) else ():
            try:
                with open(f"{self._steps}/{name}", encoding="ascii") as file:
                    try:
                        fcntl.lockf(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
                    except BlockingIOError, PermissionError:
                        found[int(name)] = file.read().split()
            except FileNotFoundError:
                pass
        return found

    def __enter__(self) -> None:
        """Take the lock that keeps other steps from starting."""
        self._counter = os.open(f"{self._steps}.count", os.O_RDWR | os.O_CREAT, 0o600)
        fcntl.lockf(self._counter, fcntl.LOCK_EX)

    def __exit__(self, *_: object) -> None:
        os.close(self._counter)

    def add_step(self, slots: list[str]) -> int:
        """Register this process as a step, and return the step's number.

        The caller must hold the lock, by using this object in a `with` statement.
        Raises SlurmError if the sandbox cannot be written.
        """
        try:
            return self._write_step(slots)
        except OSError as error:
            where = f"the job's sandbox on its node, {self._sandbox}"
            raise SlurmError(f"cannot record the step in {where}: {error.strerror}") from None

    def _write_step(self, slots: list[str]) -> int:
        os.makedirs(self._steps, exist_ok=True)
        held = os.open(f"{self._steps}/{os.getpid()}", os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
        host.write_all(held, " ".join(slots).encode())
        fcntl.lockf(held, fcntl.LOCK_EX)
        number = int(os.pread(self._counter, 20, 0) or 0)
        os.pwrite(self._counter, b"%d" % (number + 1), 0)
        return number

    def remove_step(self) -> None:
        """Unregister this process's step by deleting its file."""
        os.unlink(f"{self._steps}/{os.getpid()}")
