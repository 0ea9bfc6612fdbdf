"""Run commands as an unprivileged user of either implementation of Slurm's commands."""

import contextlib
import os
import pwd
import signal
import subprocess
import tempfile
from pathlib import Path

from tests.kit.waiting import until

USER = "nobody" if os.geteuid() == 0 else pwd.getpwuid(os.geteuid()).pw_name
LIMIT_S = 600


class Shell:
    """A user's environment, with a new home directory below `parent`."""

    def __init__(self, parent, env, user=USER):
        account = pwd.getpwnam(user)
        self.home = Path(tempfile.mkdtemp(prefix="home-", dir=parent))
        self.env = {"HOME": str(self.home), "USER": user, "LOGNAME": user, "LANG": "C.UTF-8", **env}
        self._prefix = []
        if account.pw_uid != os.geteuid():
            os.chown(self.home, account.pw_uid, account.pw_gid)
            self._prefix = [
                "setpriv",
                f"--reuid={user}",
                f"--regid={account.pw_gid}",
                "--clear-groups",
            ]

    @contextlib.contextmanager
    def started(self, script):
        """Start a Bash script, and yield it as a `Script`. Kill its process group afterwards."""
        with tempfile.NamedTemporaryFile(dir=self.home.parent, suffix=".log", delete=False) as log:
            process = subprocess.Popen(
                [*self._prefix, "bash", "-c", script],
                cwd=self.home,
                env=self.env,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                start_new_session=True,
            )
        with process:
            try:
                yield Script(process, Path(log.name))
            finally:
                with contextlib.suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)

    def run(self, script, code=0):
        """Run a Bash script, check its exit code, and return its stdout and stderr."""
        with self.started(script) as running:
            return running.finish(code)


class Script:
    def __init__(self, process, log):
        self._process, self._log = process, log

    @property
    def output(self):
        return self._log.read_text(errors="replace")

    def wait_for(self, path):
        """Wait for a file, and fail early if the script ends without it."""
        until(lambda: path.exists() or self._process.poll() is not None, LIMIT_S)
        assert path.exists(), self.output

    def finish(self, code=0):
        with contextlib.suppress(subprocess.TimeoutExpired):
            self._process.wait(LIMIT_S)
        assert self._process.returncode == code, self.output[-8000:]
        return self.output.strip()
