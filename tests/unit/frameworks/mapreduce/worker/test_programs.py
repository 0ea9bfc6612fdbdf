"""Error reports for programs that cannot be started."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from frameworks.mapreduce.model.job import Program
from frameworks.mapreduce.worker.failures import AttemptFailed
from frameworks.mapreduce.worker.functions import RecordFormat
from frameworks.mapreduce.worker.programs import Launcher


def failure(cwd: Path, command: str) -> AttemptFailed:
    launcher = Launcher(cwd, {"PATH": os.environ["PATH"]})
    with pytest.raises(AttemptFailed) as caught:
        launcher.start(Program(command=command), "mapper", RecordFormat(coded=False))
    return caught.value


@pytest.mark.parametrize("command", ["./nothere", "bin/nothere"])
def test_missing_program_error_omits_the_attempt_directory_path(tmp_path, command):
    failed = failure(tmp_path, command)
    assert failed.missing == command.removeprefix("./")
    assert str(tmp_path) not in failed.message


def test_missing_interpreter_is_reported_by_script_name(tmp_path):
    script = tmp_path / "script"
    script.write_text("#!/no/such/interpreter\n")
    failed = failure(tmp_path, "./script")
    assert failed.missing == "the interpreter of script"
