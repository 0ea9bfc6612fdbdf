"""The advice of `run` about local files and outputs."""

from unittest.mock import Mock

import pytest

from frameworks.jobs.cli.run.outputs import copy_back
from mesos_py.cli.copying.copier import Copier
from mesos_py.cli.local_files import files_of
from mesos_py.model.output_paths import NOT_WRITTEN


@pytest.mark.parametrize(("file", "is_project"), [("uv.lock", True), ("notes.txt", False)])
def test_missing_script_suggests_project_only_in_a_project(tmp_path, monkeypatch, file, is_project):
    monkeypatch.chdir(tmp_path)
    for name in (file, "train.py"):
        (tmp_path / name).touch()
    hint = files_of({"command": ["python", "train.py"], "shell": None}).hint
    assert ("--project" in hint) == is_project


@pytest.mark.parametrize(("reason", "helps"), [(f"{NOT_WRITTEN}: out", False), ("timed out", True)])
def test_cp_is_suggested_only_if_it_can_fetch_more(run, monkeypatch, capfdbinary, reason, helps):
    monkeypatch.setattr(Copier, "copy_outputs", lambda self, *_, **__: self.warn("out", reason))
    work = run("--output out run_s=1")
    assert work.finish() == 0
    assert copy_back("127.0.0.1:1", work.submitted, work.tracker, {"quiet": False}) == 5
    assert (b"mesos-py cp" in capfdbinary.readouterr().err) == helps


@pytest.mark.parametrize(("unwritten", "code"), [("out", 0), ("log", 5)])
def test_only_a_projects_default_output_may_be_missing(run, monkeypatch, unwritten, code):
    reason = f"{NOT_WRITTEN}: {unwritten}"
    monkeypatch.setattr(Copier, "copy_outputs", lambda self, *_: self.warn(".", reason))
    (work := run("--output out --output log run_s=1")).finish()
    options = {"quiet": True, "optional_outputs": {"out"}}
    assert copy_back("127.0.0.1:1", work.submitted, work.tracker, options) == code


def test_outputs_of_a_failed_run_replace_no_local_file(run, monkeypatch, capfdbinary):
    monkeypatch.setattr(Copier, "copy_outputs", copy := Mock())
    work = run("--output out 'run_s=1 code=1'")
    assert work.finish() == 1
    assert copy_back("127.0.0.1:1", work.submitted, work.tracker, {"quiet": True}) == 5
    assert f"mesos-py cp {work.number} ".encode() in capfdbinary.readouterr().err
    copy.assert_not_called()


def test_numeric_name_gets_a_warning_with_the_number_to_use(cli):
    ended = cli("run", "--detach", "--name", "2058", "true")
    assert "commands read '2058' as a number, so call this run 1" in ended.err
