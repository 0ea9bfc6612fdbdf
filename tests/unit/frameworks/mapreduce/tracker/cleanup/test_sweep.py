"""The cleanup command for a dead worker: what it removes and what it never touches."""

from __future__ import annotations

import subprocess

import pytest

from frameworks.mapreduce.tracker.cleanup import sweep

JOB = "job_1_0001"
TASK = "clean_job_1_0001_7_1"
WORKER = "worker-1-1"
NAMES = (
    f"published/{JOB}/.attempt_1_0001_m_000000_0.out.x",
    f"jobs/{JOB}/files/words.py",
    f"jobs/{JOB}.lock",
    "work/attempt_1_0001_m_000000_0/cwd/words.py",
)
OTHERS = (
    "published/job_1_00011/a.out",
    "jobs/job_1_00011/job.json",
    "work/attempt_1_00011_m_000000_0/work.json",
    f"logs/{JOB}/attempt_1_0001_m_000000_0.log",
    "stdout",
)


@pytest.fixture
def executors(tmp_path):
    made = tmp_path / "agents" / "a" / "frameworks" / "f" / "executors"
    (made / TASK / "runs" / "own").mkdir(parents=True)
    return made


def sandbox(executors, worker=WORKER, run="1"):
    made = executors / worker / "runs" / run
    for name in (*NAMES, *OTHERS):
        (made / name).parent.mkdir(parents=True, exist_ok=True)
        (made / name).touch()
    return made


def swept(executors, here=f"{TASK}/runs/own"):
    words = sweep.command(TASK, WORKER, JOB)
    return subprocess.run(words, cwd=executors / here, capture_output=True, text=True, check=False)


def test_cleanup_sweep_removes_only_the_jobs_files_from_all_worker_sandboxes(executors):
    mine = [sandbox(executors), sandbox(executors, run="2")]
    (executors / WORKER / "runs" / "latest").symlink_to("2")
    other = sandbox(executors, "worker-1-11")
    found = swept(executors)
    assert (found.returncode, found.stdout, found.stderr) == (0, "", "")
    for each in mine:
        assert not [name for name in NAMES if (each / name).exists()]
        assert not (each / "work" / "attempt_1_0001_m_000000_0").exists()
        assert all((each / name).exists() for name in OTHERS)
    assert all((other / name).exists() for name in (*NAMES, *OTHERS))
    # The command is rerun if its exit was never reported.
    assert swept(executors).returncode == 0


def test_cleanup_sweep_succeeds_when_the_worker_has_no_sandbox(executors):
    assert swept(executors).returncode == 0


def test_cleanup_sweep_does_not_follow_symlinks_in_the_sandbox(executors, tmp_path):
    mine = sandbox(executors)
    theirs = tmp_path / "theirs"
    (theirs / JOB).mkdir(parents=True)
    (theirs / JOB / "precious").touch()
    (mine / "jobs").rename(mine / "old")
    (mine / "jobs").symlink_to(theirs)
    (mine / "published" / JOB).rename(mine / "older")
    (mine / "published" / JOB).symlink_to(theirs)
    (executors / WORKER / "runs" / "3").symlink_to(theirs)
    assert swept(executors).returncode == 0
    assert (theirs / JOB / "precious").exists()
    assert not (mine / "published" / JOB).is_symlink()


def test_cleanup_sweep_refuses_a_symlinked_worker_directory(executors, tmp_path):
    elsewhere = sandbox(tmp_path / "elsewhere")
    (executors / WORKER).symlink_to(elsewhere.parents[1])
    found = swept(executors)
    assert found.returncode == 1
    assert found.stderr.startswith("refusing to follow a symlink: ")
    assert all((elsewhere / name).exists() for name in NAMES)


def test_cleanup_sweep_fails_and_removes_nothing_on_an_unexpected_sandbox_layout(executors):
    mine = sandbox(executors)
    (executors / "other" / "runs" / "own").mkdir(parents=True)
    found = swept(executors, "other/runs/own")
    assert found.returncode == 1
    assert found.stderr.startswith("unexpected sandbox layout: ")
    assert all((mine / name).exists() for name in NAMES)
