"""The advice of `run` about local files and outputs."""

from unittest.mock import Mock

import pytest

from mesos_py.cli.copying.copier import Copier
from mesos_py.cli.running.local_files import files_of
from mesos_py.cli.running.outputs import copy_back
from mesos_py.model.output_paths import NOT_WRITTEN


@pytest.mark.parametrize(("file", "is_project"), [("uv.lock", True), ("notes.txt", False)])
def test_missing_script_suggests_project_only_in_a_project(tmp_path, monkeypatch, file, is_project):
    monkeypatch.chdir(tmp_path)
    for name in (file, "train.py"):
        (tmp_path / name).touch()
    hint = files_of({"command": ["python", "train.py"], "shell": None}).hint
    assert ("--project" in hint) == is_project


@pytest.mark.parametrize(("reason", "helps"), [(f"{NOT_WRITTEN}: out", False), ("timed out", True)])
def test_cp_is_suggested_only_if_it_can_fetch_more(monkeypatch, capsys, reason, helps):
    monkeypatch.setattr(Copier, "copy", lambda self, *_, **__: self.warn("out", reason))
    job = Mock(live=[], instances=[Mock(index=0, code=0)])
    job.spec.instances = 1
    assert copy_back(job, Mock(master="127.0.0.1:1", files=Mock(project=None)), "F") == 5
    assert ("mesos-py cp" in capsys.readouterr().err) == helps
