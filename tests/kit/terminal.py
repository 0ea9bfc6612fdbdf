"""A `mesos-py` command on a pseudo-terminal."""

import contextlib
import os
import signal
import subprocess
import termios

from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until


class Terminal:
    def __init__(self, master, *args):
        self._controller, self.fd = os.openpty()
        os.set_blocking(self._controller, False)
        self._initial, self._unread = termios.tcgetattr(self.fd), b""
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), self.fd)
        self.process = subprocess.Popen([*MESOS_PY, *args], env=environment(master), **streams)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()
        os.close(self._controller)
        os.close(self.fd)

    def is_restored(self):
        return termios.tcgetattr(self.fd) == self._initial

    def type(self, keys):
        until(lambda: not self.is_restored(), LIMIT_S)
        os.write(self._controller, keys.encode())

    def expect(self, text):
        def shown():
            with contextlib.suppress(BlockingIOError):
                self._unread += os.read(self._controller, 65536)
            return text.encode() in self._unread

        until(shown, LIMIT_S)
        self._unread = self._unread.partition(text.encode())[2]

    def resize(self, rows, columns):
        termios.tcsetwinsize(self.fd, (rows, columns))
        self.process.send_signal(signal.SIGWINCH)


def assert_interactive_shell(master, *options):
    """Check the window size, an unterminated line, Ctrl-C and the exit code of `run -it`."""
    with Terminal(master, "run", "-it", "-e", "HOME=/nonexistent", *options) as terminal:
        terminal.type("stty size\r")
        terminal.expect("24 80")
        terminal.resize(31, 97)
        terminal.type("""sh -c 'printf "<$(stty size)>"; exec sleep 600'\r""")
        terminal.expect("<31 97>")
        terminal.type("\x03")
        terminal.expect("^C")
        terminal.type("exit 7\r")
        assert terminal.process.wait(LIMIT_S) == 7
        assert terminal.is_restored()
