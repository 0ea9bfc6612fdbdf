"""A `mesos-py` command on a pseudo-terminal."""

import contextlib
import os
import select
import signal
import subprocess
import termios

from tests.kit.local import LIMIT_S, MESOS_PY, environment
from tests.kit.waiting import until


class Terminal:
    def __init__(self, master, *args, program=MESOS_PY, **options):
        self._controller, self.fd = os.openpty()
        os.set_blocking(self._controller, False)
        self._initial, self._unread = termios.tcgetattr(self.fd), bytearray()
        streams = dict.fromkeys(("stdin", "stdout", "stderr"), self.fd)
        self.process = subprocess.Popen(
            [*program, *args], **{"env": environment(master)} | options | streams
        )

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
                while select.select([self._controller], [], [], 0.01)[0]:
                    self._unread += os.read(self._controller, 65536)
            return text.encode() in self._unread

        try:
            until(shown, LIMIT_S)
        except AssertionError as error:
            error.add_note(f"expected {text!r} in {self._unread[-2000:]!r}")
            raise
        before, _, self._unread = self._unread.partition(text.encode())
        return before.decode(errors="replace")

    def value(self, expression):
        """Return what the shell expands an expression to."""
        # A replay may contain earlier answers, and the echo contains the question.
        mark = os.urandom(4).hex()
        self.type(f'echo "{mark}<""<{expression}>"">"\r')
        self.expect(f"{mark}<<")
        return self.expect(">>")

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
