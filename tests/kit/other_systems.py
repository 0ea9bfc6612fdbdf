"""Run Python code as on macOS or Windows: `python other_systems.py SYSTEM CODE [ARGUMENT]...`.

The modules, functions, constants and files that the system lacks are hidden. Libraries that choose
their own implementation by the platform are imported first.
"""

import importlib
import os
import selectors
import socket
import sys
import tempfile

LIBRARIES = "aiohttp.web asyncio cloudpickle ctypes grpc.aio psutil rich.console urllib.request"
LINUX_ONLY = {
    "os": "O_DIRECT O_NOATIME O_PATH O_TMPFILE P_PIDFD copy_file_range eventfd fdatasync getrandom "
    "getresgid getresuid getxattr listxattr memfd_create pidfd_open pipe2 posix_fadvise "
    "posix_fallocate sched_getaffinity sched_setaffinity setresgid setresuid setxattr splice "
    "waitid",
    "signal": "SIGPOLL SIGPWR SIGRTMAX SIGRTMIN SIGSTKFLT pidfd_send_signal sigtimedwait",
    "socket": "AF_NETLINK MSG_MORE SOCK_CLOEXEC SOCK_NONBLOCK SO_PEERCRED TCP_CORK "
    "TCP_DEFER_ACCEPT TCP_INFO TCP_KEEPIDLE TCP_QUICKACK TCP_USER_TIMEOUT",
    "select": "POLLRDHUP epoll",
    "fcntl": "F_GETPIPE_SZ F_SETPIPE_SZ",
    "resource": "RLIMIT_MSGQUEUE RLIMIT_NICE RLIMIT_RTPRIO RLIMIT_SIGPENDING prlimit",
    "time": "CLOCK_BOOTTIME",
}
UNIX_ONLY = {
    "os": "fork getegid geteuid getgid getuid killpg register_at_fork uname",
    "signal": "SIGALRM SIGHUP SIGKILL SIGPIPE SIGQUIT SIGUSR1 SIGWINCH pthread_sigmask setitimer",
}
UNIX_MODULES = ("fcntl", "grp", "pty", "pwd", "resource", "termios", "tty")


def hide(names_by_module):
    for module, names in names_by_module.items():
        for name in names.split():
            vars(importlib.import_module(module)).pop(name, None)


def refuse_linux(event, arguments):
    if event in ("open", "os.listdir", "os.scandir") and str(arguments[0]).startswith(
        ("/proc", "/sys")
    ):
        raise FileNotFoundError(2, "No such file or directory", arguments[0])
    if event == "ctypes.dlsym" and arguments[1] in ("prctl", "setns", "mallopt", "inotify_init1"):
        raise AttributeError(arguments[1])


def main():
    _, system, code, *arguments = sys.argv
    del sys.path[0]
    for name in (*LIBRARIES.split(), "uuid", "zoneinfo"):
        importlib.import_module(name)
    socket.TCP_KEEPALIVE = socket.TCP_KEEPIDLE
    selectors.DefaultSelector = selectors.PollSelector
    tempfile._O_TMPFILE_WORKS = False
    os.process_cpu_count = os.cpu_count
    hide(LINUX_ONLY)
    if system == "windows":
        hide(UNIX_ONLY)
        sys.modules.update(dict.fromkeys(UNIX_MODULES))
    sys.platform, sys.argv = "darwin", ["mesos-py", *arguments]
    sys.addaudithook(refuse_linux)
    exec(code, vars(sys.modules["__main__"]))


if __name__ == "__main__":
    main()
