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


def test_shell_of_a_project_undoes_a_conda_activation_once(tmp_path):
    (tmp_path / ".bashrc").write_text("PATH=/conda/bin:$PATH")
    own = {"MESOS_PY_KEEP_PATH": "1", "MESOS_PY_PROJECT": "1", "SHELL": "/bin/bash"}
    login = script("login.sh").replace('exec "$SHELL"\n', 'exec "$SHELL" -i\n')
    done = subprocess.run(
        ["sh", "-c", script("environment.sh") + login],
        env={"HOME": str(tmp_path), "PATH": f"/venv/bin:{os.defpath}", **own},
        input="echo ${PATH%%:*}\nbash -i\necho ${PATH%%:*}\n",
        capture_output=True,
        text=True,
        start_new_session=True,
    )
    assert done.stdout.splitlines()[-2:] == ["/venv/bin", "/conda/bin"]
