"""A host in a directory, which starts real daemons from their units without systemd or root."""

import os
import re
import signal
import subprocess
from pathlib import Path

from click.testing import CliRunner

from mesos_py.cli.commands import setup
from mesos_py.cli.commands.setup.host import Host
from tests.kit.forkserver import run_command, start_daemon
from tests.kit.local import LIMIT_S, MESOS_PY, environment


class StandInHost(Host):
    def __init__(self, root):
        super().__init__(root)
        root.mkdir(exist_ok=True)
        # The installed program. An upgrade replaces it.
        self.mesos_py = MESOS_PY
        # The exit status and the output of nvidia-smi.
        self.nvidia_smi = (127, "")
        self.processes, self._enabled = {}, set()

    def setup(self, *args, **options):
        """Run `mesos-py setup` here and return its output. Errors are raised."""
        result = CliRunner().invoke(
            setup.command, list(map(str, args)), obj=self, catch_exceptions=False, **options
        )
        assert result.exit_code == 0, result.output
        return result.output

    def files(self):
        """Return the contents of everything in /etc."""
        return {each: each.read_bytes() for each in self.root.glob("etc/**/*") if each.is_file()}

    def log(self, unit):
        return (self.root / f"{unit}.log").read_text()

    def stop(self, unit, number=signal.SIGTERM):
        if (process := self.processes.pop(unit, None)) is not None:
            process.send_signal(number)
            process.wait(LIMIT_S)

    def restart(self, unit):
        self.stop(unit)
        text = (self.root / f"etc/systemd/system/{unit}.service").read_text()
        kind, config = (
            re.search(r"ExecStart=\S+ (\w+)", text)[1],
            re.search("CONFIG=/(.*)", text)[1],
        )
        argv = [*self.mesos_py, kind, "--config", str(self.root / config)]
        self.processes[unit] = start_daemon(
            argv, self.root / f"{unit}.log", self.root, environment()
        )

    def close(self):
        for unit in sorted(self.processes):
            self.stop(unit)

    # ---- The parts of Host that need root --------------------------------

    def require_systemd_and_root(self):
        pass

    def require_public(self, field, path):
        pass

    def add_account(self, name):
        pass

    def group_id(self, group):
        return os.getegid()

    def program(self):
        return Path("/opt/other/bin/mesos-py")

    def execute(self, *command):
        output = ""
        match command:
            case ("systemctl", "show", _, unit):
                if unit in self.processes:
                    is_alive = self.processes[unit].poll() is None
                    output += f"ActiveState={'active' if is_alive else 'failed'}\n"
                output += "UnitFileState=enabled" * (unit in self._enabled)
            case ("systemctl", "enable", unit):
                self._enabled.add(unit)
            case ("systemctl", "restart", unit):
                self.restart(unit)
            case ("systemctl", "disable", "--now", unit):
                self._enabled.discard(unit)
                drop_ins = self.root.glob(f"run/systemd/system/{unit}.service.d/*")
                names = [each.read_text().split("KillSignal=")[1].strip() for each in drop_ins]
                self.stop(unit, signal.Signals[names[0] if names else "SIGTERM"])
            case ("timeout", _, _, _, "nvidia-smi", *_):
                return subprocess.CompletedProcess(command, *self.nvidia_smi, "")
            case ("journalctl", "--unit", unit, *_):
                output = self.log(unit)
            case (_, "agent", *_):
                return run_command([*self.mesos_py, *command[1:]], self.root, environment())
            case _:
                assert command == ("systemctl", "daemon-reload")
        return subprocess.CompletedProcess(command, 0, output, "")
