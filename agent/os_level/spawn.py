"""Spawning of a container's main process, with a precise error message on failure.

posix_spawn is preferred because it costs half as much as fork. Fork is used when the child needs
setup before exec: another user, cgroups, namespaces, rlimits, a umask or a terminal. It is also
used on portable builds of Python, whose posix_spawn cannot start a session.

The warden imports this module, so its imports must stay small.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import os
import resource
import select
import signal
import termios
from typing import Any, Final, NoReturn, NotRequired, TypedDict

from agent.os_level import resolver, sandbox
from agent.os_level.log_pipes import LogPipes
from agent.os_level.relay import close_inherited, fork_onto_terminal, fork_with_stdin
from agent.os_level.stdin_socket import StdinServer
from mesos_py.base import umask

# Reset every signal, because the parent shell, Python and the warden each ignore some.
_TO_DEFAULT: Final = tuple(sorted(signal.valid_signals() - {signal.SIGKILL, signal.SIGSTOP}))


# How long to wait for exec, which never happens if the child joins a frozen cgroup.
_JOIN_S: Final = 0.25
# Part of the warden's protocol: a restarted agent recognizes this prefix of a launch error.
NO_NAMESPACE: Final = "cannot enter the namespace"

# Descriptors for stdin, stdout and stderr.
Stdio = tuple[int, int, int]


class StartRequest(TypedDict):
    """A process to start. The agent builds the request and the warden trusts it."""

    id: str
    # Looked up in the PATH of `env` unless it has a slash.
    exe: str
    argv: list[str]
    env: dict[str, str]
    # Path components under the work directory.
    sandbox: list[str]
    # uid and gid of the sandbox.
    owner: tuple[int, int]
    # uid, gid and groups to switch to, or None to keep the current user.
    user: tuple[int, int, list[int]] | None
    # cgroup files to which the child writes "0" in order to join.
    enter: list[str]
    # Namespace files to pass to setns.
    namespaces: list[str]
    # (resource, soft, hard) arguments for setrlimit.
    rlimits: list[tuple[int, int, int]]
    # Whether to make stdin the controlling terminal.
    terminal: NotRequired[bool]
    # Rows and columns of a new terminal whose output goes to its stdout.
    tty: NotRequired[tuple[int, int]]
    # Whether the output reaches the logs through pipes.
    piped: NotRequired[bool]
    # The path of the Unix socket that accepts input for the task's stdin.
    stdin: NotRequired[str]
    # Whether the warden should save this request for command probes.
    probed: NotRequired[bool]
    # Whether a nested container's remaining processes pass to its task instead of being killed.
    keeps_orphans: NotRequired[bool]
    # Whether the warden keeps a nested container's stdin pipe open until "end_input".
    holds_input: NotRequired[bool]


def for_joining(request: StartRequest, pid: int) -> StartRequest:
    """Return a copy of a container's start request for running more processes in the container.

    The original request names the network namespace by a file descriptor that is closed after the
    start. The copy names the namespace through the container's `pid`.
    """
    joining = request.copy()
    joining["namespaces"] = [
        f"/proc/{pid}/ns/net" if each.startswith("/proc/") and "/fd/" in each else each
        for each in request["namespaces"]
    ]
    return joining


class StartError(Exception):
    """A process could not be started. The message names the failed step and its cause."""


class Spawner:
    """Starts processes in sandboxes under `work_dir`.

    Not thread-safe, because it temporarily changes the working directory.
    """

    def __init__(
        self, work_dir: str, *, sessions: bool = True, log_pipes: LogPipes | None = None
    ) -> None:
        """Create the spawner. Children get a new session if `sessions`, or else a process group.

        `log_pipes` serves the requests that are `piped`.
        """
        self._sessions = sessions
        self._log_pipes = log_pipes
        self._root = os.open(work_dir, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        # The default stdin of tasks. A shell opens /dev/null read-only for `command &`, so using
        # O_RDWR here lets the agent tell foreground commands from background ones.
        self.null = os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)

    def start(
        self, request: StartRequest, stdio: Stdio | None = None, *, joins: bool = False
    ) -> int:
        """Create the sandbox, start the process and return its pid. Raises StartError.

        If `stdio` is given, the sandbox must already exist. Set `joins` when entering an existing
        container, whose cgroup may be frozen, to limit the wait for exec.
        """
        directory = _open_sandbox(self._root, request, create=stdio is None)
        fds = [directory]
        try:
            if stdio is None:
                for name in (sandbox.STDOUT, sandbox.STDERR):
                    fds.append(_open_output(directory, name, request))
                if request.get("piped") and self._log_pipes is not None:
                    fds += _create_pipes(self._log_pipes, fds[1:], request)
                stdio = (self.null, fds[-2], fds[-1])
            else:
                # Checks copy their task's request, but have streams of their own.
                request = request.copy()
                request.pop("tty", None)
                request.pop("stdin", None)
            os.fchdir(directory)
            try:
                return self._start(request, stdio, _JOIN_S if joins else None)
            finally:
                os.chdir("/")  # do not keep the sandbox busy
        finally:
            for fd in fds:
                os.close(fd)

    def _start(self, request: StartRequest, stdio: Stdio, exec_timeout_s: float | None) -> int:
        if self._log_pipes is not None and (limit := self._log_pipes.earlier_file_limit):
            # This process has raised its limit for the log pipes, which tasks must not inherit.
            request = request.copy()
            request["rlimits"] = [(resource.RLIMIT_NOFILE, *limit), *request["rlimits"]]
        special = request["user"] or request["enter"] or request["namespaces"]
        forked = bool(
            special or request["rlimits"] or request.get("terminal") or _is_relayed(request)
        )
        exe, env = request["exe"], request["env"]
        try:
            forked = umask.of_task(env) != umask.USUAL or forked
        except ValueError as error:
            raise StartError(str(error)) from None
        candidates = _candidates(exe, env)
        failure: OSError | None = None
        for path in candidates if request["namespaces"] else _without_missing(candidates):
            try:
                if not forked:
                    with contextlib.suppress(NotImplementedError):
                        return _posix_spawn(request, path, stdio, session=self._sessions)
                return _fork(request, path, stdio, exec_timeout_s, session=self._sessions)
            except OSError as error:
                # Like execvp, try the next PATH entry unless the error is fatal.
                if failure is None or error.errno not in (errno.ENOENT, errno.ENOTDIR):
                    failure = error
                if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.EACCES):
                    break
            except ValueError as error:
                raise StartError(f"cannot run {exe!r}: {error}") from None
        raise StartError(_reason(exe, env, candidates, failure))


def _open_sandbox(root: int, request: StartRequest, *, create: bool) -> int:
    try:
        if not create:
            return sandbox.open_directory(root, request["sandbox"])
        return sandbox.create(root, request["sandbox"], *request["owner"])
    except (OSError, ValueError) as error:
        where = "/".join(request["sandbox"])
        action = "create" if create else "open"
        raise StartError(f"cannot {action} the sandbox {where}: {_error_text(error)}") from None


def _open_output(directory: int, name: str, request: StartRequest) -> int:
    try:
        return sandbox.open_output(directory, name, *request["owner"])
    except OSError as error:
        raise StartError(f"cannot open {name} in the sandbox: {_error_text(error)}") from None


def _create_pipes(log_pipes: LogPipes, logs: list[int], request: StartRequest) -> list[int]:
    try:
        return log_pipes.create(request["id"], request["sandbox"], logs, request["owner"])
    except OSError as error:
        raise StartError(f"cannot create the pipes for output: {_error_text(error)}") from None


def _is_relayed(request: StartRequest) -> bool:
    return "tty" in request or "stdin" in request


def _candidates(exe: str, env: dict[str, str]) -> list[str]:
    if "/" in exe:
        return [exe]
    return [f"{directory or '.'}/{exe}" for directory in env.get("PATH", "").split(":")]


def _without_missing(candidates: list[str]) -> list[str]:
    """Drop the paths that do not exist, because trying one would cost a whole process.

    The last path is always kept, so that a missing program fails with exec's own error.
    """
    return [path for path in candidates[:-1] if not _is_missing(path)] + candidates[-1:]


def _is_missing(path: str) -> bool:
    try:
        os.lstat(path)
    except (OSError, ValueError) as error:
        # The task's user may be allowed to search a directory that this process may not.
        return isinstance(error, FileNotFoundError)
    return False


def _reason(exe: str, env: dict[str, str], candidates: list[str], failure: OSError | None) -> str:
    if isinstance(failure, _StageError):
        return str(failure)
    text = f"cannot run {exe!r}: {_error_text(failure) if failure else 'PATH is empty'}"
    if failure is not None and failure.errno == errno.ENOENT:
        if any(os.access(path, os.F_OK) for path in candidates):
            return f"{text} (the file exists, but its interpreter does not)"
        if "/" not in exe:
            return f"{text} (in PATH {env.get('PATH', '')})"
    return text


def _error_text(error: Exception) -> str:
    if isinstance(error, OSError) and error.errno is not None:
        return error.strerror if error.strerror else os.strerror(error.errno)
    return str(error)


def _posix_spawn(request: StartRequest, path: str, stdio: Stdio, *, session: bool) -> int:
    own: dict[str, Any] = {"setsid": True} if session else {"setpgroup": 0}
    return os.posix_spawn(
        path,
        request["argv"],
        request["env"],
        file_actions=[(os.POSIX_SPAWN_DUP2, source, target) for target, source in enumerate(stdio)],
        setsigmask=(),
        setsigdef=_TO_DEFAULT,
        **own,
    )


# --- Fork and exec -------------------------------------------------------------------------------


class _StageError(OSError):
    """A setup step between fork and exec failed."""

    def __init__(self, number: int, stage: str) -> None:
        super().__init__(number, os.strerror(number))
        self.stage = stage

    def __str__(self) -> str:
        return f"{self.stage}: {self.strerror}"


def _fork(
    request: StartRequest, path: str, stdio: Stdio, exec_timeout_s: float | None, *, session: bool
) -> int:
    """Fork and exec, returning the pid. The child reports errors on a close-on-exec pipe."""
    reading, writing = os.pipe2(os.O_CLOEXEC)
    try:
        pid = os.fork()
        if pid == 0:
            _child(request, path, stdio, writing, session=session)
    except BaseException:
        os.close(reading)
        raise
    finally:
        os.close(writing)
    try:
        if exec_timeout_s is not None and not select.select([reading], [], [], exec_timeout_s)[0]:
            return pid
        report = os.read(reading, 4096).decode("utf-8", "replace")
    finally:
        os.close(reading)
    if not report:
        return pid
    os.waitpid(pid, 0)
    number, _, stage = report.partition(" ")
    if stage:
        raise _StageError(int(number), stage)
    raise OSError(int(number), os.strerror(int(number)))


def _child(
    request: StartRequest, path: str, stdio: Stdio, writing: int, *, session: bool
) -> NoReturn:
    """Set up the forked child and exec. Exit on failure without running cleanup handlers."""
    stage = ""
    try:
        if session:
            os.setsid()
        else:
            os.setpgid(0, 0)
        if _is_relayed(request):
            # The relay never calls exec, and its own descriptors must fit under the task's limit.
            close_inherited(keep={*stdio, writing})
        stage = "cannot create the socket for stdin"
        stdin = StdinServer(request["stdin"]) if "stdin" in request else None
        for file in request["enter"]:
            stage = f"cannot enter {file}"
            _enter(file)
        for file in request["namespaces"]:
            stage = f"{NO_NAMESPACE} {file}"
            _setns(file)
        _mount_resolver(request, stdio)
        for number, soft, hard in request["rlimits"]:
            stage = f"cannot set the limit {number} to {soft}:{hard}"
            resource.setrlimit(number, (soft, hard))
        if request["user"] is not None:
            uid, gid, groups = request["user"]
            stage = f"cannot switch to uid {uid}, gid {gid}"
            os.setgroups(groups)
            os.setresgid(gid, gid, gid)
            os.setresuid(uid, uid, uid)
        stage = ""
        for target, source in enumerate(stdio):
            os.dup2(source, target)
        stage = "cannot attach the terminal" if stdin is None else "cannot attach stdin"
        _attach_streams(request, stdin)
        stage = ""
        for each in _TO_DEFAULT:
            signal.signal(each, signal.SIG_DFL)
        signal.pthread_sigmask(signal.SIG_SETMASK, ())
        if umask.VARIABLE in request["env"]:
            os.umask(umask.of_task(request["env"]))
        os.execve(path, request["argv"], request["env"])
    except OSError as error:
        os.write(writing, f"{error.errno or errno.EIO} {stage}".encode())
    except ValueError:
        os.write(writing, f"{errno.EINVAL} {stage}".encode())
    finally:
        os._exit(127)


def _mount_resolver(request: StartRequest, stdio: Stdio) -> None:
    if request["namespaces"] and resolver.BRIDGE_VARIABLE in request["env"]:
        try:
            resolver.mount_for_process()
        except OSError as error:
            # Only warn, because the task may not need DNS.
            warning = f"mesos-py: warning: cannot replace {resolver.DEFAULT}: {error.strerror}\n"
            os.write(stdio[2], warning.encode())


def _attach_streams(request: StartRequest, stdin: StdinServer | None) -> None:
    if request.get("terminal"):
        fcntl.ioctl(0, termios.TIOCSCTTY, 0)
    elif "tty" in request:
        fork_onto_terminal(*request["tty"], stdin)
    elif stdin is not None:
        fork_with_stdin(stdin)


def _enter(file: str) -> None:
    fd = os.open(file, os.O_WRONLY | os.O_CLOEXEC)
    try:
        os.write(fd, b"0")
    finally:
        os.close(fd)


def _setns(file: str) -> None:
    fd = os.open(file, os.O_RDONLY | os.O_CLOEXEC)
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.setns(fd, 0) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))
    os.close(fd)
