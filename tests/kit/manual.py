"""Follow a page of the manual as a reader would, and compare the output with the page.

A `console` block holds commands after `$ `, each followed by its output, where `...` matches any
text. A block that follows a sentence such as "Save this as `web.toml`:" becomes that file.
"""

import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from tests.kit.local import END_WITH_THE_TESTS, LIMIT_S, environment
from tests.kit.waiting import until

ROOT = Path(__file__).parents[2]
_BLOCK = re.compile(r"(?:\sas\s`(\S+)`:\n\n)?^```(\w+)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_COMMAND = re.compile(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", re.MULTILINE)
# A reader repeats these read-only commands until the cluster has caught up.
_REPEATABLE = re.compile(r"mesos-py (tasks|logs|queue|plan tree|job status)\b")
# A slow machine prints such progress messages where a fast machine does not.
_PROGRESS = re.compile(r"^(mesos-py (run|job): .*waiting|.*no worker is running).*\n", re.MULTILINE)


def blocks(language: str, page: str) -> list[str]:
    """Return a page's code blocks in one language. `page` is relative to the repository."""
    return [text for _, kind, text in _BLOCK.findall((ROOT / page).read_text()) if kind == language]


def matches(documented: str, printed: str) -> bool:
    """Compare two outputs, treating `...` as a wildcard and collapsing whitespace."""
    if not _PROGRESS.search(documented):
        printed = _PROGRESS.sub("", printed)
    parts = [re.escape(" ".join(part.split())) for part in documented.split("...")]
    return re.fullmatch(".*?".join(parts), " ".join(printed.split())) is not None


class Terminal:
    """A shell that keeps its variables and functions from one command to the next."""

    def __init__(self, shell: subprocess.Popen[str], directory: Path) -> None:
        self._shell = shell
        self._output, self._status = directory / ".output", directory / ".status"

    def check(self, command: str, documented: str) -> None:
        """Require that a command succeeds and prints the documented output."""
        if _REPEATABLE.match(command):
            with suppress(AssertionError):  # The final check shows the output.
                until(lambda: matches(documented, self._run(command)[1]))
        status, printed = self._run(command)
        assert matches(documented, printed), f"$ {command}\n{printed}\nexpected:\n{documented}"
        assert status == 0, f"$ {command}\n{printed}\nexit code {status}"

    def _run(self, command: str) -> tuple[int, str]:
        self._status.write_text("")
        # A background command may still have the previous file open.
        self._output.unlink(missing_ok=True)
        script = f"{{ {command}\n}} </dev/null &>'{self._output}'; echo $? >'{self._status}'"
        print(script, file=self._shell.stdin, flush=True)
        until(self._status.read_text, 2 * LIMIT_S)
        return int(self._status.read_text()), self._output.read_text()


@contextmanager
def _terminal(start: str, directory: Path, programs: Path) -> Iterator[Terminal]:
    """Run the page's `mesos-py local` command on a free port, with a shell as its client."""
    assert start.startswith("mesos-py local --port 5060 "), start
    arguments = shlex.split(start.replace("--port 5060", "").replace("\\\n", ""))
    env = environment()
    with subprocess.Popen(
        # The page must select an identity itself, as in a reader's second terminal.
        [*END_WITH_THE_TESTS, *arguments, "--", "env", "-u", "MESOS_PY_IDENTITY", "bash"],
        cwd=directory,
        env={**env, "PATH": f"{programs}:{env['PATH']}", "TMPDIR": str(directory)},
        stdin=subprocess.PIPE,
        text=True,
    ) as cluster:
        try:
            yield Terminal(cluster, directory)
        finally:
            cluster.terminate()


def follow(page: str, directory: Path, programs: Path = Path(sys.executable).parent) -> None:
    """Save a page's files in `directory` and check its commands. The first starts the cluster."""
    for name, _, text in _BLOCK.findall((ROOT / page).read_text()):
        if name:
            (directory / name).write_text(text)
    (start, _), *steps = _COMMAND.findall("".join(blocks("console", page)))
    assert steps
    with _terminal(start, directory, programs) as terminal:
        for command, documented in steps:
            terminal.check(command, documented)
