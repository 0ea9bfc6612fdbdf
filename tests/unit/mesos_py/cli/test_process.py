"""The fast start and exit of frequent commands."""

import subprocess
import sys
from importlib.metadata import entry_points

import pytest

from mesos_py.cli import main
from mesos_py.cli.commands.tasks import logs

pytestmark = pytest.mark.long


def run_as_tasks(body, call="main.script()", **options):
    """Run `body` in a new process as the `tasks` command, with buffered output."""
    script = (
        "import atexit, sys, threading, click\n"
        "from mesos_py.cli import main\n"
        f"@click.command()\ndef command(): {body}\n"
        "main._load = lambda name, found: command\n"
        f"sys.argv[1:] = ['tasks']\n{call}"
    )
    options = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE} | options
    return subprocess.run([sys.executable, "-EB", "-c", script], text=True, **options)


@pytest.mark.parametrize(
    ("group", "table"), [(main.GROUP, main.FREQUENT), ("mesos_py.jobs", logs._ENTRY_POINTS)]
)
def test_shortcuts_match_the_entry_points(group, table):
    assert table.items() <= {(each.name, each.value) for each in entry_points(group=group)}


def test_fast_exit_keeps_output_atexit_handlers_and_the_exit_code():
    ended = run_as_tasks("atexit.register(print, 'b'); print('a'); sys.stderr.write('c'); return 7")
    assert (ended.returncode, ended.stdout, ended.stderr) == (7, "a\nb\n", "c")


def test_fast_exit_fails_if_the_last_output_cannot_be_written():
    with open("/dev/full", "w") as full:  # noqa: PTH123
        ended = run_as_tasks("atexit.register(print, 'lost')", stdout=full)
    assert ended.returncode != 0
    assert "No space left" in ended.stderr


def test_frequent_command_waits_for_its_threads():
    work = "lambda: (threading.main_thread().join(), print('done'))"
    assert run_as_tasks(f"threading.Thread(target={work}).start()").stdout == "done\n"


def test_program_that_calls_main_can_catch_its_exit():
    call = "try: main.main()\nexcept SystemExit as ended: print('caught', ended.code)"
    assert run_as_tasks("return 7", call).stdout == "caught 7\n"
