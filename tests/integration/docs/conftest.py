"""Fixtures for the tests that follow pages of the manual."""

import pytest

from tests.kit.repositories import git


@pytest.fixture
def project_directory(tmp_path, monkeypatch):
    """Return a directory in which a page can use `--project`."""
    monkeypatch.setenv("UV_NO_CACHE", "1")
    git(tmp_path, "init")
    (tmp_path / ".git/info").mkdir(exist_ok=True)
    # The test's own terminal and cluster keep their files in this folder.
    (tmp_path / ".git/info/exclude").write_text(".*\nmesos-*")
    return tmp_path
