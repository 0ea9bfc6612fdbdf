"""What `files/probe.sh` reports about a host, and the conclusions from that report. No I/O."""

from __future__ import annotations

import base64
import json
import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import Any, Final

from mesos_py.cli.commands.setup.hosts import release
from mesos_py.cli.commands.setup.hosts.release import Release
from mesos_py.cli.commands.setup.master import OWN_FLAGS
from mesos_py.cli.commands.setup.service import MANUAL
from mesos_py.config import textfiles
from mesos_py.security.directory import configs

KINDS: Final = ("master", "agent")
LOST: Final = 'if they are lost, see "Replace the keys" in docs/operations/administrators.md'
_NEEDED_MB: Final = 1024
_MAX_CLOCK_ERROR_S: Final = 300


class Facts:
    """The state of one host before any change. `facts[name]` is "" if the probe found nothing."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._values = values

    @classmethod
    def parse(cls, output: str) -> Facts:
        found = re.findall(r"^fact (\S+) (\S+)$", output, re.M)
        return cls({k: base64.b64decode(v).decode(errors="replace").strip() for k, v in found})

    def __getitem__(self, name: str) -> str:
        return self._values.get(name, "")

    def settings(self, kind: str) -> dict[str, Any]:
        """Return the flags of the host's master or agent, which are empty without that daemon."""
        source = f"/etc/mesos-py/{kind}.conf"
        return dict(
            textfiles.parse_toml("config", self[f"{kind}.config"], source=source).get(kind, {})
        )

    def shared_flags(self) -> dict[str, str]:
        """Return the master's flags that all masters need, as values for --set."""
        found = self.settings("master").items()
        return {k: _as_text(v) for k, v in found if k.replace("_", "-") not in OWN_FLAGS}

    def is_agent_of(self, masters: Collection[str]) -> bool:
        """Return whether the host's agent is set to connect to any of these masters."""
        configured = self.settings("agent").get("master", "")
        return any(each in masters for each in configs.hosts_at(configured))

    def other_program(self, kind: str, wanted: Release) -> str:
        """Return the program that a daemon runs if it is from another release, or else ""."""
        return "" if (program := self[f"{kind}.program"]) == wanted.program else program

    def newer_release(self, wanted: Release) -> str:
        """Return the name of the host's release if it is newer than `wanted`, or else ""."""
        texts = (self[f"{kind}.release"] for kind in KINDS if self.other_program(kind, wanted))
        found = (release.parse(text, release.RELEASES) for text in texts if text)
        return next((each.name for each in found if each.order > wanted.order), "")

    def problems(self, wanted: Release, ca: str | None, now_s: float) -> Iterator[str]:
        """Yield the reasons why the host cannot run `wanted` in the cluster that trusts `ca`.

        If `ca` is None, the host may belong to any cluster.
        """
        if self["machine"] != wanted.machine:
            yield f"its processor is {self['machine']}, but the archive is for {wanted.machine}"
        glibc = tuple(map(int, re.findall(r"\d+", self["libc"])))
        if glibc < release.MIN_GLIBC and not wanted.is_from_pip:
            needed = ".".join(map(str, release.MIN_GLIBC))
            yield f"it has {self['libc'] or 'no glibc'}, but the archive needs glibc {needed}"
        if not self["systemd"]:
            yield "it does not run systemd; see docs/operations/manual-install.md"
        yield from (
            f"{tool} is not installed" for tool in ("tar", "gzip") if tool not in self["tools"]
        )
        free_mb = int(["0", *re.findall(r"\d+", self["free_mb"])][-1])
        if free_mb < _NEEDED_MB and wanted.name not in self["releases"].split():
            yield f"/opt has {free_mb} MB free, but needs {_NEEDED_MB} MB"
        if (error_s := abs(int(self["time"] or 0) - now_s)) > _MAX_CLOCK_ERROR_S:
            yield f"its clock differs from yours by {error_s:.0f} s, which breaks certificates"
        for kind in KINDS:
            if manual := self[f"{kind}.manual"]:
                yield f"{manual.split()[0]} {MANUAL}"
                continue
            own = _certificates(self[f"{kind}.ca"])
            if own and ca is not None and own.isdisjoint(_certificates(ca)):
                whose = "another cluster" if ca else "a cluster whose keys are on no master"
                yield f"its {kind} belongs to {whose}; pass those keys as --security-dir, or {LOST}"

    @property
    def gpus(self) -> list[str]:
        return [] if self["gpus"] == "failed" else self["gpus"].splitlines()

    def describe_gpus(self) -> str:
        models = ", ".join(f"{count} x {name}" for name, count in Counter(self.gpus).items())
        return models or ("GPUs unknown" if self["gpus"] else "no GPUs")


def _certificates(pem: str) -> set[str]:
    return set(re.findall(r"BEGIN CERTIFICATE-+([^-]+)", pem))


def _as_text(value: object) -> str:
    if isinstance(value, list):
        return ",".join(map(_as_text, value))
    return value if isinstance(value, str) else json.dumps(value)
