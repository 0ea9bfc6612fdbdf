"""The script behind the test targets, on a sample suite."""

import os
import signal
import subprocess

import pytest

from tests.kit.targets import ROOT
from tests.kit.waiting import until


@pytest.mark.extended
def test_interrupted_suite_still_reports_its_failures(tmp_path):
    (tmp_path / "test_sample.py").write_text(
        "import pathlib, time\n"
        "def test_first(): assert False, 'the' + ' cause'\n"
        "def test_second(): pathlib.Path(__file__).with_name('started').touch(); time.sleep(600)\n"
    )
    # A background job inherits an ignored SIGINT.
    script = ("env", "--default-signal=INT", ROOT / "tools/test.sh")
    with subprocess.Popen(
        [*script, "test-full", "--maxprocesses=1", "-p", "no:cacheprovider"],
        env={**os.environ, "TESTS": str(tmp_path)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        start_new_session=True,
    ) as process:
        try:
            until((tmp_path / "started").exists)
        finally:
            os.killpg(process.pid, signal.SIGINT)
        assert "AssertionError: the cause" in process.communicate()[0]
    assert process.returncode == 130
