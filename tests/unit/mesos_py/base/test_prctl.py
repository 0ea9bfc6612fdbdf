"""The script that ties a program to its parent."""

import os
import subprocess

import pytest

from mesos_py.base import prctl

# Option 2 is PR_GET_PDEATHSIG.
REPORT = "import ctypes as c; n = c.c_int(); c.CDLL(None).prctl(2, c.byref(n)); print(n.value)"


@pytest.mark.parametrize(("options", "expected"), [([], 9), (["--term"], 15)])
def test_tethered_program_has_a_parent_death_signal(options, expected):
    python = prctl.TETHER[:-1]
    argv = [*python, prctl.__file__, *options, str(os.getpid()), *python, "-c", REPORT]
    assert int(subprocess.check_output(argv)) == expected


def test_program_does_not_start_if_its_parent_has_gone():
    done = subprocess.run([*prctl.TETHER, "0", "echo", "ran"], capture_output=True, text=True)
    assert (done.returncode, done.stdout, done.stderr) == (1, "", "the parent process has exited\n")
