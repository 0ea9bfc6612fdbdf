"""The output directory of a job, including tracker crashes at any step."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path

import pytest

from frameworks.mapreduce.model.job import JobSpec, Program
from frameworks.mapreduce.tracker.output.committer import OutputCommitter, Owner
from mesos_py.errors import AlreadyExists, NotFound

JOB = "job_20261128141500_0001"
OTHER = "job_20261128141500_0002"


def spec(output: str, job_id: str = JOB) -> JobSpec:
    return JobSpec(
        job_id=job_id, name="", user="u", inputs=("i",), output=output, mapper=Program(command="m")
    )


@pytest.fixture
def there(tmp_path: Path) -> Path:
    return tmp_path / "above" / "out"


@pytest.fixture
def output(there: Path) -> OutputCommitter:
    return OutputCommitter(spec(str(there)))


def write(there: Path, attempt: str, text: str = "x\n", name: str = "part-00000") -> str:
    path = there / "_temporary" / f"attempt_20261128141500_0001_r_{attempt[1:]:0>6}_0" / name
    path.parent.mkdir(parents=True)
    path.write_text(text)
    return str(path)


def content(there: Path) -> dict[str, str]:
    files = (one for one in there.rglob("*") if one.is_file())
    return {str(one.relative_to(there)): one.read_text() for one in files}


def test_successful_job_leaves_committed_parts_and_a_success_marker(output, there):
    output.prepare()
    output.commit(write(there, "a0", "one\n"))
    output.commit(write(there, "a1", "two\n", "part-00001.gz"))
    write(there, "a2", "of a twin\n")
    assert "_SUCCESS" not in content(there)
    output.succeed()
    assert content(there) == {"part-00000": "one\n", "part-00001.gz": "two\n", "_SUCCESS": ""}
    assert not (there / "_temporary").exists()


@pytest.mark.parametrize("made", [Path.mkdir, Path.touch], ids=["directory", "file"])
def test_existing_output_directory_is_rejected_and_left_unchanged(
    output, there, made: Callable[[Path], None]
):
    there.parent.mkdir()
    made(there)
    with pytest.raises(AlreadyExists, match="already exists"):
        output.prepare()
    output.undo()
    assert there.exists()


def test_second_job_with_the_same_output_is_refused_naming_the_owner(output, there):
    output.prepare()
    with pytest.raises(AlreadyExists, match=f"{JOB} is writing it"):
        OutputCommitter(spec(str(there), OTHER)).prepare(again=True)
    OutputCommitter(spec(str(there), OTHER)).undo()
    assert content(there) == {"_temporary/_job": f"{JOB}\n"}


def test_output_directory_setup_resumes_from_any_partial_state(output, there):
    output.prepare()
    output.prepare(again=True)
    output.undo()
    assert not there.exists()
    there.mkdir(parents=True)
    output.prepare(again=True)
    assert content(there) == {"_temporary/_job": f"{JOB}\n"}
    (there / "_temporary" / "_job").unlink()
    output.prepare(again=True)
    assert content(there) == {"_temporary/_job": f"{JOB}\n"}


def test_output_directory_of_an_abandoned_job_is_taken_over_by_a_new_job(output, there):
    output.prepare(state="file:///s")
    asked: list[Owner] = []

    def is_abandoned(owner: Owner) -> bool:
        asked.append(owner)
        return True

    after = OutputCommitter(spec(str(there), OTHER))
    after.prepare(state="file:///t", is_abandoned=is_abandoned)
    assert asked == [Owner(JOB, "file:///s")]
    # The takeover can be repeated after a crash, and only one job can own the output.
    after.prepare(again=True)
    third = OutputCommitter(spec(str(there), OTHER[:-1] + "3"))
    with pytest.raises(AlreadyExists, match=rf"{OTHER} is writing it \(.* file:///t\)"):
        third.prepare(is_abandoned=lambda owner: owner.job_id == JOB)
    # The first job can neither reclaim nor remove the output.
    with pytest.raises(AlreadyExists, match=OTHER):
        output.prepare(again=True)
    output.undo()
    after.commit(write(there, "a0", "one\n"))
    output.fail()
    after.succeed()
    assert content(there) == {"part-00000": "one\n", "_SUCCESS": ""}


def test_job_can_reclaim_its_output_directory_from_an_abandoned_job_that_took_it_over(
    output, there
):
    after = OutputCommitter(spec(str(there), OTHER))
    output.prepare()
    after.prepare(is_abandoned=lambda owner: owner.job_id == JOB)
    output.prepare(is_abandoned=lambda owner: owner.job_id == OTHER)
    with pytest.raises(AlreadyExists, match=f"{JOB} is writing it"):
        after.prepare(again=True)
    output.undo()
    assert not there.exists()


def test_failed_job_removes_its_output_directory_after_an_interrupted_cleanup(output, there):
    after = OutputCommitter(spec(str(there), OTHER))
    output.prepare()
    after.prepare(is_abandoned=lambda _: True)
    (there / "_temporary" / "_job").unlink()
    after.fail()
    assert not there.exists()


@pytest.mark.parametrize("name", ["part-00000", "_temporary/attempt_x/part-00000", "notes.txt"])
def test_output_directory_containing_data_is_never_taken_over_by_another_job(output, there, name):
    output.prepare()
    (there / name).parent.mkdir(exist_ok=True)
    (there / name).write_text("mine")
    before = content(there)
    with pytest.raises(AlreadyExists, match=JOB):
        OutputCommitter(spec(str(there), OTHER)).prepare(is_abandoned=lambda _: True)
    assert content(there) == before


def test_existing_empty_output_directory_is_refused_with_a_hint(output, there):
    there.mkdir(parents=True)
    with pytest.raises(AlreadyExists, match="is empty: remove it first"):
        output.prepare()


def test_repeated_output_directory_setup_never_adopts_foreign_files(output, there):
    there.mkdir(parents=True)
    (there / "part-00000").write_text("old")
    with pytest.raises(AlreadyExists):
        output.prepare(again=True)
    assert content(there) == {"part-00000": "old"}


def test_output_commit_is_idempotent(output, there):
    output.prepare()
    part = write(there, "a0", "one\n")
    for _ in range(2):
        output.commit(part)
        assert content(there)["part-00000"] == "one\n"
    with pytest.raises(NotFound):
        output.commit(str(there / "_temporary" / "a9" / "part-00009"))


def test_commit_replaces_a_partially_copied_part(output, there):
    output.prepare()
    part = write(there, "a0", "whole\n")
    (there / "part-00000").write_text("who")
    output.commit(part)
    assert content(there)["part-00000"] == "whole\n"


@pytest.mark.parametrize(
    "end", [OutputCommitter.succeed, OutputCommitter.fail], ids=["succeed", "fail"]
)
def test_interrupted_output_commit_or_abort_completes_on_retry(
    output, there, end: Callable[[OutputCommitter], None], monkeypatch: pytest.MonkeyPatch
):
    """Crash before each mutating call in turn, and retry after each crash."""

    class Died(BaseException):
        pass

    def steps_before_death(number: int) -> bool:
        """Return whether the operation ran to completion."""
        left = number

        def counted(real: Callable[..., object]) -> Callable[..., object]:
            def call(*args: object, **kwargs: object) -> object:
                nonlocal left
                if left == 0:
                    raise Died
                left -= 1
                return real(*args, **kwargs)

            return call

        with monkeypatch.context() as patch:
            for name in ("unlink", "rmdir", "open", "rename", "replace", "link"):
                patch.setattr(os, name, counted(getattr(os, name)))
            try:
                end(output)
            except Died:
                return False
        return True

    output.prepare()
    output.commit(write(there, "a0", "one\n"))
    write(there, "a1")
    number = 0
    while not steps_before_death(number):
        number += 1
        assert (end is OutputCommitter.succeed) or "_SUCCESS" not in content(there)
        assert content(there)["part-00000"] == "one\n"
    assert number > 3
    expected = {"part-00000": "one\n"} | (
        {"_SUCCESS": ""} if end is OutputCommitter.succeed else {}
    )
    assert content(there) == expected


def test_a_job_that_failed_before_any_output_file_can_be_run_again(output, there):
    output.prepare()
    write(there, "a0")
    output.fail()
    output.fail()
    OutputCommitter(spec(str(there), OTHER)).prepare()


def test_output_cleanup_removes_files_written_by_a_late_attempt(output, there):
    output.prepare()
    output.commit(write(there, "a0", "one\n"))
    output.succeed()
    write(there, "a1", "late\n")
    output.tidy()
    assert content(there) == {"part-00000": "one\n", "_SUCCESS": ""}


@pytest.mark.parametrize(
    "end", [OutputCommitter.succeed, OutputCommitter.fail, OutputCommitter.tidy]
)
def test_late_cleanup_does_not_harm_the_next_job_with_the_same_output(
    output, there, end: Callable[[OutputCommitter], None]
):
    """Simulate a user who deletes a job's output and immediately runs another job into it."""
    output.prepare()
    output.succeed()
    (there / "_SUCCESS").unlink()
    there.rmdir()
    other = OutputCommitter(spec(str(there), OTHER))
    other.prepare()
    write(there, "a1", "late\n")
    theirs = there / "_temporary" / "attempt_20261128141500_0002_r_000000_0" / "part-00000"
    theirs.parent.mkdir()
    theirs.write_text("theirs\n")
    end(output)
    assert "_SUCCESS" not in content(there)
    other.commit(str(theirs))
    other.succeed()
    assert content(there) == {"part-00000": "theirs\n", "_SUCCESS": ""}


def test_output_ownership_is_enforced_on_a_store_without_directories():
    output = OutputCommitter(spec("memory://committing/out"))
    output.prepare()
    with pytest.raises(AlreadyExists):
        OutputCommitter(spec("memory://committing/out", OTHER)).prepare()
    output.fail()
