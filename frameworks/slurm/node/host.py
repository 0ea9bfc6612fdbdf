"""The files, environment and processes of the local machine."""

import os
import signal
import sys
import time
import zlib

from frameworks.slurm.core import environment, file_names, signals
from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import shells

# The directory from which the `frameworks` package is imported.
ROOT = os.path.abspath(__file__).rsplit("/", 4)[0]
_LOGIN_TIMEOUT_S = 120
_MARK = "mesos-py-login-environment"


def python_command(module: str) -> list[str]:
    """Return a fast-starting Python command that runs `main` of a module in this package."""
    code = f"import sys; sys.path.append({ROOT!r}); from {__package__}.{module} import main; main()"
    return [sys.executable, "-EPS", "-Xutf8", "-c", code]


def read(path: str, max_bytes: int = -1) -> bytes:
    """Return the content of a file, or at most its first `max_bytes`."""
    with open(path, "rb") as file:
        return file.read(max_bytes)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of `data`, continuing after partial writes."""
    while data:
        data = data[os.write(descriptor, data) :]


def read_input() -> bytes:
    """Read from stdin, and return no bytes at its end or after an error. Call this in a thread."""
    # A background job that reads its terminal then gets an error instead of being stopped.
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTTIN])
    try:
        return os.read(0, 65536)
    except OSError:
        return b""


def announce_stop(stream: int, name: str, node: str, cause: str) -> None:
    """Write Slurm's line about a job or step that is being stopped."""
    when = time.strftime("%Y-%m-%dT%H:%M:%S") + (f" DUE TO {cause}" if cause else "")
    line = f"slurmstepd: error: *** {name} ON {node} CANCELLED AT {when} ***\n"
    try:
        write_all(stream, line.encode())
    except OSError:
        pass  # A full disk must not keep the processes from getting their signal.


def own_variables() -> Variables:
    """Return this process's initial environment, without later changes by Python or libraries."""
    try:
        return environment.unpack(read("/proc/self/environ"))
    except OSError:
        return dict(os.environ)


def restore_variables(settings: Variables, task: Variables) -> Variables:
    """Return the submitter's environment, adapted to this task."""
    packed = read(f"{task['MESOS_SANDBOX']}/{environment.ENVIRONMENT_FILE}")
    exported = environment.unpack(zlib.decompress(packed))
    if not os.path.isdir(exported.get("TMPDIR", "/")):
        del exported["TMPDIR"]
    if "login" in settings:
        exported = _login_variables(environment.visible(task)) | exported
    found = shells.with_commands(environment.merge(task, exported), settings["commands"])
    return found | {"PWD": settings["chdir"]}


def _login_variables(task: Variables) -> Variables:
    import pwd
    import subprocess

    try:
        shell = pwd.getpwuid(os.getuid()).pw_shell
    except KeyError:
        shell = ""
    if not shell.endswith("sh"):
        shell = "/bin/sh"
    # A leading dash in argv[0] makes any shell a login shell. _MARK separates the profile's output
    # from the output of `env`.
    argv = [f"-{os.path.basename(shell)}", "-c", f"echo {_MARK}; exec /usr/bin/env -0"]
    try:
        output = subprocess.check_output(
            argv, executable=shell, env=task | {"SHELL": shell}, timeout=_LOGIN_TIMEOUT_S
        )
    except (OSError, subprocess.SubprocessError) as error:
        raise SlurmError(f"cannot load the login environment with {shell}: {error}") from None
    return environment.unpack(output.partition(f"{_MARK}\n".encode())[2])


def enter(directory: str, where: str = "") -> None:
    """Change the working directory. Raises SlurmError."""
    try:
        os.chdir(directory)
    except OSError as error:
        raise SlurmError(f"cannot enter {directory}: {error.strerror}{where}") from None


def open_stream(pattern: str, variables: Variables, mode: str) -> int:
    """Open the file for a name pattern to read, append or truncate. Tasks may share the file."""
    path = file_names.path_of(pattern, variables, os.getcwd())
    flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | (os.O_TRUNC if mode == "truncate" else 0)
    try:
        return os.open(path, os.O_RDONLY if mode == "read" else flags, 0o666)
    except OSError as error:
        raise SlurmError(f"cannot open {path}: {error.strerror}") from None


def find(program: str, variables: Variables) -> str:
    """Return the path of a program. Unlike a shell, Slurm also looks in the working directory."""
    if "/" in program:
        return program
    paths = [os.path.join(each, program) for each in (*os.get_exec_path(variables), ".")]
    return next((p for p in paths if os.path.isfile(p) and os.access(p, os.X_OK)), paths[-1])


def execute(argv: list[str], variables: Variables) -> None:
    """Exec a program. If that fails, exit with the errno as the exit code, as Slurm does."""
    # Restore the default handlers. Python ignores SIGPIPE and SIGXFSZ, and a shell ignores some
    # signals for background commands.
    for number in (signal.SIGPIPE, signal.SIGXFSZ, *signals.FORWARDED):
        signal.signal(number, signal.SIG_DFL)
    signal.pthread_sigmask(signal.SIG_SETMASK, ())
    path = find(argv[0], variables)
    try:
        os.execve(path, argv, variables | {"SLURM_TASK_PID": str(os.getpid())})
    except OSError as error:
        write_all(2, os.fsencode(f"slurmstepd: error: execve(): {argv[0]}: {error.strerror}\n"))
        os._exit(error.errno or 1)


def fork(streams: list[int]) -> int:
    """Fork a child with its own process group and `streams` as its standard streams.

    Returns the child's PID in the parent, and 0 in the child.
    """
    pid = os.fork()
    try:
        # Both parent and child call setpgid, so that the group exists whichever runs first.
        os.setpgid(pid, pid)
    except PermissionError, ProcessLookupError:
        pass
    if not pid:
        for target, source in enumerate(streams):
            os.dup2(source, target)
    return pid


def drop_terminal() -> None:
    """Give up the controlling terminal, which stops a background process that uses it."""
    import contextlib
    import fcntl
    import termios

    with contextlib.suppress(OSError), open("/dev/tty", "rb", buffering=0) as terminal:
        fcntl.ioctl(terminal, termios.TIOCNOTTY)


def send(pid: int, number: int) -> bool:
    """Signal a process, or a process group if `pid` is negative. Return whether that succeeded."""
    try:
        os.kill(pid, number)
    except ProcessLookupError, PermissionError:
        return False
    return True


def exit_code(pid: int) -> int | None:
    """Reap a child, and return its exit code, -N for signal N, or None if it is still running."""
    ended, status = os.waitpid(pid, os.WNOHANG)
    return os.waitstatus_to_exitcode(status) if ended else None


def exit_like(code: int) -> None:
    """Exit with a child's exit code. If the code is -N, kill this process with signal N."""
    if code < 0:
        import resource

        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [-code])
        os.kill(os.getpid(), -code)
    os._exit(code if code >= 0 else 128 - code)
