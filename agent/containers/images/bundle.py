"""A container's runc bundle: its configuration, runtime state and writable layer."""

from __future__ import annotations

import contextlib
import hashlib
import json
import shlex
import subprocess
import time
from pathlib import Path
from typing import Final

from agent.containers.images.oci import Json
from agent.os_level import sandbox
from agent.sandboxes.collector import remove_directory
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("agent.images")

FORMAT: Final = "1"
_FORMAT_KEY: Final = "mesos_py.format"
_DIGEST_KEY: Final = "mesos_py.image_digest"
_SOURCE_KEY: Final = "mesos_py.source_digest"
_STOP_SIGNAL_KEY: Final = "org.opencontainers.image.stopSignal"
_DELETE_TIMEOUT_S: Final = 30.0
# The age at which a process file for `runc exec` is deleted. runc has long since read it by then.
_EXEC_FILE_AGE_S: Final = 600.0
_MAX_ERROR_CHARS: Final = 1000


class Bundle:
    """The directory WORK_DIR/bundles/CONTAINER_ID, which only root can enter. Methods block."""

    def __init__(self, work_dir: str, container_id: str, runtime: str) -> None:
        self._work_dir = work_dir
        self.path = Path(work_dir, sandbox.BUNDLES, sandbox.check_part(container_id))
        # runc derives a cgroup path from this name. The prefix keeps that path distinct from the
        # task's cgroup.
        self._name = f"runc-{container_id}"
        # With --rootless, runc ignores its failure to create cgroups.
        self._runc = [runtime, "--root", f"{self.path}/state", "--rootless=true"]

    @property
    def socket_dir(self) -> Path:
        return self.path / "agent"

    @property
    def pid_file(self) -> Path:
        return self.path / "pid"

    @property
    def hosts_file(self) -> Path:
        return self.path / "hosts"

    def create(self) -> None:
        self.path.parent.mkdir(0o700, exist_ok=True)
        self.path.mkdir(0o700)

    def write_config(
        self, config: Json, digest: str, stop_signal: str = "", source_digest: str = ""
    ) -> None:
        """Write config.json. It is not synced, because no container survives a reboot."""
        annotations = {_FORMAT_KEY: FORMAT, _DIGEST_KEY: digest}
        annotations |= {_STOP_SIGNAL_KEY: stop_signal} if stop_signal else {}
        annotations |= {_SOURCE_KEY: source_digest} if source_digest else {}
        (self.path / "config.json").write_text(json.dumps(config | {"annotations": annotations}))

    def read_config(self) -> Json:
        config: Json = json.loads((self.path / "config.json").read_bytes())
        return config

    def digest(self) -> str:
        """Return the digest of the image, or "" if the bundle was never completed."""
        try:
            annotations = self.read_config()["annotations"]
        except FileNotFoundError, ValueError:
            return ""
        if (version := annotations.get(_FORMAT_KEY)) != FORMAT:
            reason = f"has format {version}, and this release reads format {FORMAT}"
            raise InvalidValue("bundle", str(self.path), reason)
        return str(annotations[_DIGEST_KEY])

    def stop_signal(self) -> str:
        """Return the name of the image's STOPSIGNAL, or "" if it is unknown."""
        return self._annotation(_STOP_SIGNAL_KEY)

    def source_digest(self) -> str:
        """Return the digest that the image's name resolved to, or "" if it is unknown."""
        return self._annotation(_SOURCE_KEY)

    def _annotation(self, key: str) -> str:
        try:
            return str(self.read_config()["annotations"].get(key, ""))
        except OSError, ValueError:
            return ""

    def run_command(self) -> list[str]:
        """Return the `runc run` command, which relays the container's stdio and exit status."""
        logging = ["--log", f"{self.path}/log", "--log-format", "json"]
        files = ["--bundle", str(self.path), "--pid-file", str(self.pid_file)]
        return [*self._runc, *logging, "run", *files, self._name]

    def rerun_command(self) -> list[str]:
        """Return a `run_command` that first deletes the state that a killed runc has left."""
        state = shlex.quote(f"{self.path}/state/{self._name}")
        delete = shlex.join([*self._runc, "delete", "--force", self._name])
        return [
            "/bin/sh",
            "-c",
            f'[ -e {state} ] && {delete}; exec "$@"',
            "sh",
            *self.run_command(),
        ]

    def exec_command(
        self, process_id: str, process: Json, *, pass_output: bool = False
    ) -> list[str]:
        """Return the `runc exec` command that runs another process in the container.

        The process's settings are passed in a file, so that `ps` does not show its secrets. With
        `pass_output`, the process also gets runc's own stdout and stderr, as descriptors 3 and 4.
        """
        for old in self.path.glob("exec-*"):
            with contextlib.suppress(FileNotFoundError):
                if old.stat().st_mtime < time.time() - _EXEC_FILE_AGE_S:
                    old.unlink()
        file = self.path / f"exec-{hashlib.sha256(process_id.encode()).hexdigest()}"
        file.write_text(json.dumps(process))
        command = [*self._runc, "exec", "--process", str(file)]
        if pass_output:
            command = ["/bin/sh", "-c", 'exec "$@" 3>&1 4>&2', "sh", *command, "--preserve-fds=2"]
        return [*command, self._name]

    def has_started(self) -> bool:
        """Return whether runc has started the container's first process."""
        return self.pid_file.exists()

    def error(self) -> str:
        """Return the last error that runc logged, or ""."""
        with contextlib.suppress(OSError, ValueError):
            for line in reversed((self.path / "log").read_bytes().splitlines()):
                if (entry := json.loads(line)).get("level") in ("error", "fatal"):
                    return str(entry.get("msg"))[:_MAX_ERROR_CHARS]
        return ""

    def remove(self) -> None:
        """Delete the bundle. Errors are logged, and the agent's next start tries again."""
        try:
            if (self.path / "state" / self._name).exists():
                # Leftover state means that runc was killed. `runc delete` stops any half-started
                # process and runs the remaining hooks.
                command = [*self._runc, "delete", "--force", self._name]
                subprocess.run(command, capture_output=True, timeout=_DELETE_TIMEOUT_S, check=True)
        except (OSError, subprocess.SubprocessError) as error:
            log.warning("runc delete failed", bundle=str(self.path), error=error)
        try:
            remove_directory(self._work_dir, (sandbox.BUNDLES, self.path.name))
        except OSError as error:
            log.error("cannot delete bundle", bundle=str(self.path), error=error)


def bundle_ids(work_dir: str) -> set[str]:
    """Return the ids of the containers that have a bundle."""
    return {each.name for each in Path(work_dir, sandbox.BUNDLES).glob("*")}


def hosts_files(work_dir: str) -> list[tuple[str, Path]]:
    """Return the /etc/hosts of each bundle, with the ID of the task's container."""
    found = Path(work_dir, sandbox.BUNDLES).glob("*/hosts")
    return [(each.parent.name.partition(sandbox.BUNDLE_SEPARATOR)[0], each) for each in found]
