"""The scripts that prepare a shell's environment."""

import os
import subprocess

from mesos_py.cli.access.scripts import script


def test_nested_login_shell_gets_the_path_of_the_project_once(tmp_path):
    (tmp_path / ".profile").write_text("PATH=/profile")
    path = f"/venv/bin:{os.defpath}"
    done = subprocess.run(
        ["sh", "-c", script("environment.sh") + "exec bash -il"],
        env={"HOME": str(tmp_path), "PATH": path, "MESOS_PY_KEEP_PATH": "1"},
        input="echo $PATH\nPATH=/own\necho $PATH\n",
        capture_output=True,
        text=True,
        start_new_session=True,
    )
    assert done.stdout.splitlines()[-2:] == [f"{path}:/profile", "/own"]
