"""Container state and exit status, parsed from `docker inspect`."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from agent.core.state.records import Exit


@dataclass(frozen=True)
class ContainerState:
    """The result of inspecting a container. Only running and paused ones have processes."""

    docker_id: str
    status: str
    pid: int
    exit_code: int
    # Whether the OOM killer killed any of its processes.
    oom_killed: bool
    error: str
    labels: Mapping[str, str]
    # IP addresses on Docker networks.
    addresses: tuple[str, ...]
    tty: bool = False
    # The image's STOPSIGNAL, not yet parsed, and whether dockerd has added an init process.
    stop_signal: str = ""
    has_init: bool = False

    @property
    def alive(self) -> bool:
        return self.status in ("running", "paused", "restarting")

    @property
    def is_new(self) -> bool:
        """Whether the container was created but never started."""
        return self.status == "created"

    @property
    def out_of_memory(self) -> bool:
        """Whether the container failed after an OOM kill.

        A task may survive the loss of one process, and exit code 137 alone is ambiguous.
        """
        return self.oom_killed and self.exit_code != 0

    def exit(self, sent: int | None) -> Exit:
        """Convert Docker's exit code to a wait status.

        Code 128 + N is ambiguous, so it counts as signal N only if the agent `sent` that signal.
        """
        if sent is not None and self.exit_code == 128 + sent:
            return Exit(sent)
        return Exit((self.exit_code & 0xFF) << 8)


def parse_state(inspected: Mapping[str, Any]) -> ContainerState:
    state = inspected.get("State") or {}
    config = inspected.get("Config") or {}
    networks = (inspected.get("NetworkSettings") or {}).get("Networks") or {}
    return ContainerState(
        docker_id=str(inspected.get("Id", "")),
        status=str(state.get("Status", "")),
        pid=int(state.get("Pid") or 0),
        exit_code=int(state.get("ExitCode") or 0),
        oom_killed=bool(state.get("OOMKilled")),
        error=str(state.get("Error") or ""),
        labels=config.get("Labels") or {},
        tty=bool(config.get("Tty")),
        stop_signal=str(config.get("StopSignal") or ""),
        has_init=bool((inspected.get("HostConfig") or {}).get("Init")),
        addresses=tuple(
            str(each[name])
            for each in networks.values()
            for name in ("IPAddress", "GlobalIPv6Address")
            if each and each.get(name)
        ),
    )
