"""Shells, SSH and ports in an image."""

import re
import subprocess
from pathlib import Path

import pytest

from tests.kit import images
from tests.kit.lab import NEEDS
from tests.kit.registry import Registry

pytestmark = [
    pytest.mark.needs(*NEEDS, *images.NEEDS),
    pytest.mark.parametrize("lab", [images.FLAGS], indirect=True, ids=["runc"]),
]


def openssh_files():
    """Return this host's OpenSSH server and its libraries, as the files of an image."""
    programs = ["/usr/sbin/sshd", "/usr/bin/ssh-keygen", "/usr/lib/openssh/sftp-server"]
    programs += map(str, Path("/usr/lib/openssh").glob("sshd-*"))
    listing = subprocess.check_output(["ldd", *programs], text=True)
    return {path: Path(path).read_bytes() for path in set(re.findall(r"/[^\s:]+", listing))}


@pytest.mark.extended
def test_shell_in_an_image_keeps_its_path_and_programs_across_an_agent_restart(lab):
    ann, config = lab.ann, {"Env": ["PATH=/opt/conda:/bin:/usr/bin"], "WorkingDir": "/app"}
    with Registry() as registry:
        files = openssh_files() | {"/etc/profile": "PATH=/bin"}
        image = registry.push("dev", files=files, config=config | {"Entrypoint": ["/bin/false"]})
        ann.start_shell("dev", "--image", image, "--network", "bridge")
        ann.start_shell("bare", "--image", registry.push("bare"))
    assert "install openssh-server" in ann.run("ssh", "bare.mesos", "true").err
    (ann.files / "page").write_text("hello")
    ann.output("scp", "page", "dev.mesos:/app/")
    ann.cli("exec", "dev", "httpd -fvv -p 127.0.0.1:8000 &")
    with ann.terminal("shell", "dev") as shell:
        shell.type("KEPT=yes\r")
        assert shell.value("$PWD $PATH") == "/app /opt/conda:/bin:/usr/bin"
        lab.agent.kill()
        lab.agent.start()
        shell.expect("connected again")
        assert shell.value("$KEPT") == "yes"
    with ann.terminal("dev.mesos", program=["ssh"]) as login:
        assert login.value("$USER $PWD $PATH") == "ann /app /opt/conda:/bin:/usr/bin"
    with ann.terminal("forward", "dev", "8000"):
        assert ann.fetch("http://127.0.0.1:8000/page") == "hello"
