"""Manage the configuration file and credentials of a master's or an agent's systemd service."""

from __future__ import annotations

import contextlib
import json
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import click

from mesos_py.cli import main
from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.service import MARK, Service, require_ours, shipped, unit_path
from mesos_py.config import flags as config
from mesos_py.config import textfiles
from mesos_py.config.mesos_compat import MesosCommand
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.security.flags import POLICY_DIR
from mesos_py.security.identity import CA_FILE, KEY_FILE
from mesos_py.security.policy.directory import POLICY_FILES
from mesos_py.security.tls import certificates

HTTP_PORT: Final = 5050
_SHIPPED_PROGRAM: Final = "/opt/mesos-py/bin/mesos-py"


def listen_ip(name: str) -> str:
    """Return the wildcard address on which a daemon with this name or address listens."""
    return "::" if ":" in name else "0.0.0.0"


def new_key() -> bytes:
    """Generate a private key. A rejoining host needs a new key, in case its old key was stolen."""
    return certificates.pem_of_key(certificates.new_key())


def flags_class(kind: str) -> type[Any]:
    """Return the class that declares the flags of the master or the agent."""
    command = main.group.get_command(click.get_current_context(), kind)
    assert isinstance(command, MesosCommand)
    assert command.flags_class is not None
    return command.flags_class


class Daemon(Service):
    """The systemd service of a master or an agent.

    The constructor raises Conflict if the daemon was installed manually.
    """

    def __init__(self, host: Host, kind: str, account: str) -> None:
        super().__init__(host, kind, account)
        self.config_file = host.etc / f"{kind}.conf"
        self._logrotate_file = host.root / f"etc/logrotate.d/{self.name}"
        for path in (self.config_file, self.directory / f"{kind}.conf"):
            require_ours(host, path)
        self._stored: dict[str, Any] = {}
        if self.config_file.exists():
            source = str(self.config_file)
            text = textfiles.read_text("config", source)
            self._stored = textfiles.parse_toml("config", text, source=source).get(kind, {})
        self.settings = dict(self._stored)
        self._assigned: list[str] = []
        self._stored_unit = host.read(self.unit_file)

    @property
    def work_dir(self) -> Path:
        return Path(self.settings.get("work-dir", self.host.data / self.kind))

    # --- Configuration ---------------------------------------------------------------------------

    def configure(
        self, defaults: Mapping[str, Any], assignments: Sequence[str], managed: Collection[str]
    ) -> None:
        """Apply --set to the stored settings, and fill in defaults. Raises InvalidValue."""
        known = {each.name for each in config.flags_of(self._flags_class)}
        old_work_dir = self.work_dir
        for assignment in assignments:
            name, equals, value = assignment.partition("=")
            name = name.strip().removeprefix("--").replace("_", "-")
            if not equals:
                raise InvalidValue("--set", assignment, "must be FLAG=VALUE")
            if name in (*managed, "security-dir", "hostname"):
                raise InvalidValue("--set", name, "is managed by `mesos-py setup`")
            self._assigned.append(name)
            # No devices is a choice, which a later detection of GPUs must not override.
            if value or name == "devices" or (name not in known and name not in self.settings):
                self.settings[name] = value
            else:
                self.settings.pop(name, None)
        common = {"work-dir": str(self.work_dir), "audit-log": "audit.log"}
        self.settings = {**common, **defaults, **self.settings, "security-dir": str(self.directory)}
        unit_path("work-dir", self.work_dir)
        if self._stored and self.work_dir != old_work_dir:
            reason = f"would leave the state behind in {old_work_dir}; run --undo first"
            raise InvalidValue("work-dir", str(self.work_dir), reason)

    def check(self) -> None:
        """Raise InvalidValue for settings or an installation that the daemon could not use."""
        unit_path("installation", self.host.program())
        prefix, source = f"MESOS_PY_{self.kind.upper()}_", f"{self.config_file} or --set"
        config.load(self._flags_class, prefix, config_text=self._config_text(), config_name=source)

    @property
    def _flags_class(self) -> type[Any]:
        return flags_class(self.kind)

    def _config_text(self) -> str:
        lines = [f"{MARK} Change a flag with `mesos-py setup {self.kind} --set FLAG=VALUE`."]
        lines.append(f"[{self.kind}]")
        for name, value in sorted(self.settings.items()):
            key = name if name.replace("-", "").isalnum() else json.dumps(name)
            lines.append(f"{key} = {json.dumps(value, ensure_ascii=False)}")
        return "\n".join(lines) + "\n"

    # --- Identity --------------------------------------------------------------------------------

    def own_key(self) -> bytes:
        """Return the daemon's key, or generate a key if the file is missing or damaged."""
        pem = self.host.read(self.directory / KEY_FILE)
        try:
            certificates.parse_key(KEY_FILE, pem)
        except InvalidValue:
            return new_key()
        return pem

    def require_same_cluster(self, ca: str) -> None:
        """Raise Conflict if the daemon trusts none of the CAs in a join token."""
        offered = certificates.parse_certificates("--join", "the token", ca.encode())
        with contextlib.suppress(InvalidValue):
            pem = self.host.read(self.directory / CA_FILE)
            if set(offered).isdisjoint(certificates.parse_certificates("ca", CA_FILE, pem)):
                raise Conflict(
                    f"this {self.kind} belongs to another cluster than the token; run "
                    f"`mesos-py setup {self.kind} --undo` first"
                )

    def write_policy(self, policy: Mapping[str, str]) -> None:
        """Write any missing security policy files. The daemon gets updates from the leader."""
        self.host.make_directory(self.directory / POLICY_DIR, self.account)
        for part, name in POLICY_FILES.items():
            path = self.directory / POLICY_DIR / name
            self.write(path, self.host.read(path) or f"{policy.get(part, '')}\n".encode())

    # --- Installation ----------------------------------------------------------------------------

    def install(self, writable: Path | None = None) -> None:
        """Write the systemd unit, the configuration file and the audit log's logrotate rules.

        `writable` is a directory outside the work directory to which the daemon must write.
        """
        replacements = {
            _SHIPPED_PROGRAM: str(self.host.program()),
            f"MountsFor=/var/lib/mesos-py/{self.kind}": f"MountsFor={self.work_dir}",
        }
        if writable is not None:
            # The "-" prefix lets the daemon start while the directory's file system is not mounted.
            replacements["[Service]"] = f"[Service]\nReadWritePaths=-{writable}"
        self.write_unit(replacements)
        self.host.link(self.host.root / "usr/local/bin/mesos-py", self.host.program())
        if writable is not None and not writable.exists():
            self.host.run("install", "-d", "-m", "700", "-o", self.account, str(writable))
            self.request_restart()
        # If no setting changed, reuse the file's text to preserve the operator's comments.
        is_same = self.settings == self._stored
        text = self.host.read(self.config_file) if is_same else self._config_text().encode()
        self.write(self.config_file, text)
        audit_log = json.dumps(str(self.work_dir / self.settings["audit-log"]))
        rules = shipped("logrotate").partition("{")[2]
        self.host.write(self._logrotate_file, f"{MARK}\n{audit_log} {{{rules}".encode())

    @contextlib.contextmanager
    def verifying(self) -> Iterator[None]:
        """Revert --set if the daemon fails to start, so that a typo cannot leave it down."""
        try:
            yield
        except Unavailable as error:
            # If other masters refuse an agent, as a drill's do, return the agent to its own.
            names = (*self._assigned, "master", "renew-from")
            changed = [n for n in names if self.settings.get(n) != self._stored.get(n)]
            if not (changed and self._stored and self._stored_unit):
                hint = "Fix the cause and repeat the command. `--set FLAG=` resets a stored flag"
                raise Unavailable(f"{error.message}. {hint}") from None
            self.settings = {n: value for n, value in self.settings.items() if n not in changed}
            self.settings |= {name: self._stored[name] for name in changed if name in self._stored}
            self.write(self.config_file, self._config_text().encode())
            self.write(self.unit_file, self._stored_unit, private=False)
            self.start()
            outcome = f"The {self.kind} was restarted with its previous {', '.join(changed)}"
            raise Unavailable(f"{error.message}. {outcome}") from None

    def uninstall(self) -> None:
        """Remove the files of a stopped daemon. Its account and data stay."""
        if not (self.config_file.exists() or self.unit_file.exists()):
            return
        self.remove()
        self.host.remove(self._logrotate_file)
        self.host.remove(self.config_file)
        click.echo(f"The data of the {self.kind} stays in {self.work_dir}.")
