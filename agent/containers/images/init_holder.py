"""Keep a container alive until the filters of its output have finished.

tini exits with the task's command, and the kernel then kills everything in its PID namespace. runc
runs this file as a hook before it starts tini. The hook leaves a process behind that traces tini,
and only tini, so that the kernel pauses tini at the beginning of its exit. Nothing in the container
changes, and the image needs no shell. If the process dies, the kernel lets tini continue.

Every import delays the start of a container, so the project's modules are imported only if the
command has left a process behind.
"""

# ruff: noqa: PTH123

import ctypes
import json
import os
import signal
import sys

# See ptrace(2).
_CONT = 7
_SEIZE = 0x4206
_LISTEN = 0x4208
_TRACE_EXIT = 0x40
_EVENT_EXIT = 6
_EVENT_STOP = 128


def _ptrace(request: int, pid: int, data: int = 0) -> bool:
    return bool(ctypes.CDLL(None).ptrace(request, pid, None, ctypes.c_ulong(data)) == 0)


def _run_until_exit(pid: int) -> bool:
    """Let a traced process run as if it were not traced. Return whether its exit was paused."""
    while os.WIFSTOPPED(status := os.waitpid(pid, 0)[1]):
        event, number = status >> 16, os.WSTOPSIG(status)
        if event == _EVENT_EXIT:
            return True
        # These requests fail only if the process was killed, which the next wait reports.
        if event != _EVENT_STOP:
            _ptrace(_CONT, pid, number)
        else:
            # SIGTRAP reports SIGCONT. After any other signal, the process must stay suspended.
            _ptrace(_CONT if number == signal.SIGTRAP else _LISTEN, pid)
    return False


def _has_children(pid: int) -> bool:
    with open(f"/proc/{pid}/task/{pid}/children") as children:
        return bool(children.read())


def main() -> None:
    """Run the hook. The arguments are the import path, the work directory and the container ID."""
    root, work_dir, container_id = sys.argv[1:]
    pid = int(json.load(sys.stdin)["pid"])
    if os.fork():
        return
    # Signals go to runc's whole process group, and this process must outlive the task.
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    if not _ptrace(_SEIZE, pid, _TRACE_EXIT):
        return  # The host forbids tracing, which must not keep the task from running.
    # runc starts the container when the hook's output has closed.
    null = os.open(os.devnull, os.O_RDWR)
    for fd in range(3):
        os.dup2(null, fd)
    if _run_until_exit(pid) and _has_children(pid):
        sys.path.append(root)
        # After an upgrade, this import can load a later release, so keep the function's signature.
        from agent.containers.images.leftovers import wait_for_filters

        wait_for_filters(pid, work_dir, container_id)


if __name__ == "__main__":
    main()
    # The container waits for this process, so skip the interpreter's shutdown.
    os._exit(0)
