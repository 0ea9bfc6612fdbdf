from __future__ import annotations

import pytest

from frameworks.mapreduce.worker.work_dir import WorkDir
from mesos_py.errors import InvalidValue

JOB = "job_1_0001"
ATTEMPT = "attempt_1_0001_m_000000_0"


@pytest.fixture
def place(tmp_path):
    return WorkDir(tmp_path, "http://agent:5051/files/f/e/r")


def published(attempt):
    attempt.out.parent.mkdir(parents=True)
    attempt.out.write_bytes(b"x")


def test_work_dir_cleanup_removes_attempt_files_and_optionally_keeps_the_output(place):
    attempt = place.attempt(ATTEMPT)
    attempt.make(b"{}")
    assert attempt.work.read_bytes() == b"{}"
    assert attempt.cwd.is_dir()
    assert not attempt.out.parent.exists()
    published(attempt)
    unfinished = attempt.out.with_name(f".{attempt.out.name}.unfinished")
    unfinished.write_bytes(b"x")
    (attempt.cwd / "left").write_text("x")
    attempt.clear(keep_output=True)
    assert not attempt.root.exists()
    assert not unfinished.exists()
    assert attempt.out.exists()
    attempt.clear(keep_output=False)
    assert not attempt.out.exists()
    attempt.clear(keep_output=False)


def test_recreating_an_attempt_directory_empties_it(place):
    attempt = place.attempt(ATTEMPT)
    attempt.make(b"1")
    (attempt.cwd / "left").write_text("x")
    attempt.make(b"2")
    assert list(attempt.cwd.iterdir()) == []


def test_output_url_uses_the_agent_file_server_or_the_local_path(place, tmp_path):
    out = place.attempt(ATTEMPT).out
    assert place.url(out) == f"http://agent:5051/files/f/e/r/published/{JOB}/{ATTEMPT}.out"
    assert WorkDir(tmp_path).url(out) == str(out)


@pytest.mark.parametrize("name", ["../../etc", "attempt_1_0001_m_000000", "", "a/b"])
def test_invalid_attempt_and_job_ids_are_rejected_as_paths(place, name):
    with pytest.raises(InvalidValue):
        place.attempt(name)
    with pytest.raises(InvalidValue):
        place.forget(name)


def test_forgetting_a_job_removes_its_files_except_its_logs(place, tmp_path):
    attempt = place.attempt(ATTEMPT)
    attempt.make(b"")
    published(attempt)
    attempt.log.write_bytes(b"x")
    place.job(JOB).mkdir(parents=True)
    place.job_lock(JOB).touch()
    other = place.attempt(ATTEMPT.replace("0001", "0002"))
    other.make(b"")
    published(other)
    for _ in range(2):
        place.forget(JOB)
        assert not attempt.out.exists()
        assert not place.job(JOB).exists()
        assert not place.job_lock(JOB).exists()
        assert attempt.log.exists()
        assert other.out.exists()


def test_work_dir_cleanup_removes_symlinks_without_following_them(place, tmp_path):
    precious = tmp_path / "precious"
    precious.mkdir()
    (precious / "file").write_text("x")
    attempt = place.attempt(ATTEMPT)
    attempt.make(b"")
    (attempt.cwd / "link").symlink_to(precious)
    attempt.clear(keep_output=False)
    assert (precious / "file").exists()
