"""Opening of URIs, and the error messages when that fails."""

from __future__ import annotations

import errno
import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from agent.fetcher import sources
from agent.fetcher.sources import SourceError, error_text, open_uri, prepare


def read(uri: str) -> tuple[bytes, int | None]:
    stream, total = open_uri(uri)
    parts = []
    while data := stream.read(100):
        parts.append(data)
    stream.close()
    return b"".join(parts), total


def test_percent_encoded_file_uri_is_read_with_its_size(tmp_path):
    path = tmp_path / "a b%#"
    path.write_bytes(b"x" * 250)
    assert read(f"file://{tmp_path}/a%20b%25%23") == (b"x" * 250, 250)


@pytest.mark.parametrize("what", ["missing", "directory", "pipe"])
def test_fetching_a_missing_or_non_regular_file_gives_a_clear_error(tmp_path, what):
    path = tmp_path / what
    if what == "directory":
        path.mkdir()
    elif what == "pipe":
        os.mkfifo(path)
    with pytest.raises((OSError, SourceError)) as caught:
        open_uri(f"file://{path}")
    expected = {
        "missing": "does not exist",
        "directory": "is a directory",
        "pipe": "is not a regular file",
    }
    assert error_text(caught.value) == expected[what]


def test_fsspec_uri_is_read_and_directories_or_missing_keys_are_errors():
    import fsspec

    memory = fsspec.filesystem("memory")
    memory.pipe("/bucket/key", b"y" * 250)
    try:
        prepare(["memory://bucket/key"])
        assert read("memory://bucket/key") == (b"y" * 250, 250)
        with pytest.raises(SourceError, match="is a directory"):
            open_uri("memory://bucket")
        with pytest.raises(FileNotFoundError):
            open_uri("memory://bucket/other")
    finally:
        memory.rm("/bucket", recursive=True)


def test_missing_filesystem_package_error_names_the_pip_extra(monkeypatch):
    import fsspec

    def missing(scheme: str) -> None:
        raise ImportError("Install s3fs to access S3")

    monkeypatch.setattr(fsspec, "get_filesystem_class", missing)
    with pytest.raises(SourceError, match=r"cannot read s3a: URIs: Install s3fs.*mesos-py\[s3\]"):
        prepare(["s3a://bucket/key", "file:///etc/hosts"])


def test_webhdfs_without_requests_suggests_the_pip_extra():
    script = "import sys; sys.modules['requests'] = None; from agent.fetcher import sources; "
    script += "sources.prepare(['webhdfs://namenode/file'])"
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True)
    assert done.stderr.endswith("(install mesos-py[webhdfs] on the agent)\n")


def test_every_suggested_pip_extra_exists_in_pyproject():
    project = tomllib.loads((Path(__file__).parents[4] / "pyproject.toml").read_text())["project"]
    assert set(sources.SCHEMES.values()) - {""} <= set(project["optional-dependencies"])


def test_every_supported_scheme_is_known_to_fsspec():
    import fsspec

    assert set(sources.SCHEMES) <= set(fsspec.available_protocols())


@pytest.mark.parametrize(
    ("error", "text"),
    [
        (PermissionError(), "cannot be read (permission denied)"),
        (OSError(errno.EIO, "Input/output error"), "Input/output error"),
        (RuntimeError("two\nlines"), "RuntimeError: two lines"),
        (RuntimeError(), "RuntimeError"),
    ],
)
def test_fetch_error_text_is_a_readable_single_line(error, text):
    assert error_text(error) == text
