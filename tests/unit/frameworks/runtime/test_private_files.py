"""Files that only their owner can read."""

import stat

from frameworks.runtime.private_files import create_log


def test_create_log_replaces_a_world_readable_file_with_a_private_one(tmp_path):
    path = tmp_path / "log"
    path.write_text("old")
    path.chmod(0o644)
    with create_log(path) as log:
        log.write(b"new")
    assert (path.read_text(), stat.S_IMODE(path.stat().st_mode)) == ("new", 0o600)
