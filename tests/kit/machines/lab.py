"""A lab before mesos-py: a laptop, and servers with systemd and sshd but no usable Python.

    with Lab(directory, build_archive(directory), "gpu1", "gpu2") as lab:
        lab.sh("ops", "tar xf mesos-py-*.tar.gz; mesos-py-*/bin/mesos-py setup hosts gpu1 gpu2")
        lab.sh("ann", "ssh gpu1 mesos-py --version")

The users ops, ann, bob and cleo exist everywhere, can SSH from any machine to the servers, and have
the archive in their homes on the laptop. ops may use sudo, and the others are in the group lab.

To try a lab by hand, run this as root. DIRECTORY/on MACHINE USER [SCRIPT] then enters a machine:

    python -m tests.kit.machines.lab DIRECTORY ARCHIVE gpu1 gpu2
"""

import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from tests.kit.machines.systemd import ROOT, Machines
from tests.kit.shell_blocks import command_blocks

NEEDS = ("root", "systemctl", "ssh", "sshd", "sudo", "micromamba", "readelf")
USERS = ("ops", "ann", "bob", "cleo")
PASSWORD = "it's a $ecret"
_FILES = {
    "etc/pam.d/other": "".join(
        f"{kind} required pam_unix.so nodelay\n" for kind in ("auth", "account", "session")
    ),
    "etc/sudoers": "Defaults secure_path=/usr/local/bin:/usr/sbin:/usr/bin, umask=077\n"
    "%sudo ALL=(ALL) NOPASSWD: ALL\n",
    "etc/ssh/sshd_config": "UsePAM yes\nSubsystem sftp internal-sftp\n",
    "etc/ssh/ssh_config": "StrictHostKeyChecking accept-new\nLogLevel ERROR\n",
    "etc/systemd/system/ssh.service": "[Service]\nType=notify\nExecStart=/usr/sbin/sshd -D\n"
    "RuntimeDirectory=sshd\n[Install]\nWantedBy=multi-user.target\n",
}
_ACCOUNTS = """
groupadd lab; groupadd sudo; useradd --system sshd; useradd -m -s /bin/bash -G sudo ops
for user in ann bob cleo; do useradd -m -s /bin/bash -G lab $user; done
pwconv; chpasswd -c SHA512
"""
# Open the console, and fetch its session as a browser without any certificate would.
CONSOLE = """
coproc { exec mesos-py console; }; read url <&${COPROC[0]}
curl -sf -H 'X-Requested-With: mesos-py-console' ${url}api/session || true; kill $COPROC_PID
"""


def build_archive(directory, *, compiled=False):
    """Build this checkout's archive, unless MESOS_PY_TEST_ARCHIVE names one."""
    if given := os.environ.get("MESOS_PY_TEST_ARCHIVE"):
        return Path(given)
    command = [sys.executable, "-m", "tools.archive", "--output", directory / "dist"]
    subprocess.check_call(
        command, cwd=ROOT, env={**os.environ, "MESOS_PY_COMPILED": f"{compiled:d}"}
    )
    return next(directory.glob("dist/*.tar.gz"))


class Lab(Machines):
    """The machine "laptop" and the servers. With `has_pip`, all have the checkout installed."""

    def __init__(self, directory, archive, *servers, has_pip=False):
        names = ("laptop", *servers)
        super().__init__(directory, *names, bare=() if has_pip else names)
        self._archive, self._servers = archive, servers
        # The `export` commands that `follow` has run, which later commands of that user inherit.
        self._exports = dict.fromkeys(USERS, "")

    def __enter__(self):
        super().__enter__()
        with self._cleanup:
            for machine in self.values():
                for name, text in _FILES.items():
                    self.write(machine.name, name, text)
                machine.sh(_ACCOUNTS, input=f"ops:{PASSWORD}\n")
            for user in USERS:
                shutil.copy(self._archive, self["laptop"].root / "home" / user)
                key = self.sh(
                    user, "ssh-keygen -qt ed25519 -N '' -f ~/.ssh/id_ed25519; cat .ssh/*.pub"
                )
                private = (self["laptop"].root / f"home/{user}/.ssh/id_ed25519").read_text()
                for name in self._servers:
                    script = f"umask 077; mkdir -p .ssh; echo {key} >.ssh/authorized_keys"
                    self.sh(user, f"{script}; cat >.ssh/id_ed25519", on=name, input=private)
            for name in self._servers:
                self[name].sh("ssh-keygen -qt ed25519 -N '' -f /etc/ssh/ssh_host_ed25519_key")
                self[name].sh("systemctl enable --now ssh")
            self._cleanup = self._cleanup.pop_all()
        return self

    def write(self, machine, name, text, mode=0o644):
        path = self[machine].root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(mode)

    def require_sudo_password(self, machine):
        self[machine].sh("sed -i 's/NOPASSWD: //' /etc/sudoers")

    def as_user(self, user, script):
        """Return the command with which root runs a script in a user's home."""
        become = "setpriv", f"--reuid={user}", f"--regid={user}", "--init-groups", "--reset-env"
        return *become, "bash", "-ec", f"cd; {self._exports[user]}{script}"

    def attempt(self, user, script, *, on="laptop", **options):
        """Run a script in a user's home, with PASSWORD as its input. Return the ended process."""
        command = shlex.join(self.as_user(user, script))
        done = self[on].attempt(command, **{"input": f"{PASSWORD}\n", **options})
        print(f"{user}@{on}$ {script}\n{done.stdout}{done.stderr}", end="", flush=True)  # noqa: T201
        return done

    def sh(self, user, script, **options):
        """Run a script that must succeed, and return its output."""
        return self.attempt(user, script, check=True, **options).stdout.strip()

    def follow(self, page, heading, user="ops", *, on="laptop", master="gpu1"):
        """Run the commands in a section of the manual, and return their outputs.

        A command that starts with `sudo` runs on `master`, and one that ends in `# on HOST` runs as
        root on that host.
        """
        text = (ROOT / "docs/operations" / page).read_text()
        section = re.split(r"\n##+ ", text.split(f"## {heading}\n")[1])[0]
        outputs = []
        for line in "".join(command_blocks(section)).splitlines():
            command, _, hosts = line.partition("# on ")
            if hosts:
                outputs += (self[each].sh(command) for each in hosts.split(", "))
            elif command == "mesos-py console":
                outputs.append(self.sh(user, CONSOLE))
            elif command.startswith("export "):
                self._exports[user] += f"{command}\n"
            else:
                where = master if command.startswith("sudo ") else on
                outputs.append(self.sh(user, command, on=where))
        return outputs


def serve(kind, directory, archive, *servers):
    """Keep a lab of the given class running until a signal arrives."""
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with kind(Path(directory).absolute(), Path(archive), *servers) as lab:
        cases = "".join(f"{name}) pid={each.pid};; " for name, each in lab.items())
        enter = Path(directory, "on")
        enter.write_text(
            f"#!/bin/sh\ncase $1 in {cases}*) exit 2;; esac\n"
            'exec nsenter -t $pid -m -u -i -n -p setpriv --reuid "$2" --regid "$2" --init-groups '
            '--reset-env bash -c "cd; ${3:-exec bash}"\n'
        )
        enter.chmod(0o755)
        print(f"Ready: {enter} laptop ops. Stop with: kill {os.getpid()}", flush=True)  # noqa: T201
        with contextlib.suppress(KeyboardInterrupt):
            signal.pause()


if __name__ == "__main__":
    serve(Lab, *sys.argv[1:])
