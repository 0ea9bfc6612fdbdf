"""Which entries of a task's PATH are worth a process that tries them."""

import os

from agent.os_level.spawn import _without_missing


def test_missing_paths_are_dropped_except_for_the_last(tmp_path):
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("nowhere")
    paths = [str(tmp_path / name) for name in ("missing", "file", "link", "nul\0", "last")]
    assert _without_missing(paths) == paths[1:]


def test_path_that_only_the_tasks_user_may_search_is_kept(monkeypatch):
    def lstat(path):
        raise PermissionError(path)

    with monkeypatch.context() as patch:
        patch.setattr(os, "lstat", lstat)
        kept = _without_missing(["/home/ann/bin/tool", "/bin/tool"])
    assert kept == ["/home/ann/bin/tool", "/bin/tool"]
