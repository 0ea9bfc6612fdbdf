"""Git repositories for tests."""

import subprocess

_AUTHOR = "-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"


def git(folder, *words):
    ended = subprocess.run(
        ["git", *_AUTHOR, *words], cwd=folder, capture_output=True, text=True, check=False
    )
    assert ended.returncode == 0, ended.stderr
    return ended.stdout.strip()


def commit(folder):
    """Commit all files in a folder, even the ignored ones, and return the folder."""
    git(folder, "init")
    git(folder, "add", "--force", ".")
    git(folder, "commit", "-m", "Add files")
    return folder
