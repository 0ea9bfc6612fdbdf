"""Check that an agent offers every GPU of its host. No I/O."""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import Final

from mesos_py.cli.commands.doctor.facts import Agent, Unknown
from mesos_py.cli.commands.doctor.verdicts import (
    OK,
    PROBLEM,
    SKIPPED,
    WARNING,
    Verdict,
    set_up_again,
    skipped,
)
from mesos_py.v1.inspection_pb2 import Gpus, Host
from mesos_py.v1.types_pb2 import AgentDevice

_NVIDIA: Final = "gpus=nvidia.com/gpu"
_RESTART: Final = "run `sudo systemctl restart mesos-py-agent` there, which keeps its tasks"


def of_agent(agent: Agent, host: Host | Unknown) -> list[Verdict]:
    """Check the devices that the agent reports, and the GPUs that it does not know of."""
    name, devices = agent.record.agent_info.hostname, agent.record.devices
    found: list[Verdict] = []
    if agent.record.state == "connected":
        found += (_unusable(name, each) for each in devices if each.problem)
    if isinstance(host, Unknown) or host.error:
        return [*found, skipped(host if isinstance(host, Unknown) else Unknown(host.error))]
    if host.gpus.is_chosen:
        return found or [Verdict(OK, "offers the GPUs that its settings select")]
    found += _unoffered(host.gpus) if host.gpus.is_configured else _unconfigured(name, host.gpus)
    return found or [Verdict(OK, "offers all its GPUs" if devices else "has no NVIDIA GPU")]


def _unusable(name: str, device: AgentDevice) -> Verdict:
    text = f"{device.name}: {device.problem}"
    command = shlex.join(["mesos-py", "reactivate", name, "--gpu", device.index or device.name])
    # These two are only warnings, because the GPU works and somebody has chosen how to use it.
    if device.cause == "operator":
        return Verdict(WARNING, text, f"To offer it again, run `sudo {command}`.")
    if device.cause == "outside":
        return Verdict(WARNING, text, "Ask its user to use `mesos-py run` or `mesos-py shell`.")
    if device.cause in ("", "driver"):
        fix = f"Restore the device and its driver. If you removed it for good, {_RESTART}."
        return Verdict(PROBLEM, text, fix)
    return Verdict(PROBLEM, text, f"Remove the cause, and then run `sudo {command}`.")


def _unconfigured(name: str, gpus: Gpus) -> Iterator[Verdict]:
    """Check an agent whose --devices does not include NVIDIA's GPUs."""
    if not (count := max(gpus.on_bus, gpus.in_driver)):
        return
    text = f"has {_count(count)}, but offers none"
    if gpus.devices:
        offer = set_up_again(name, "--set", f"agent.devices={','.join([*gpus.devices, _NVIDIA])}")
        decline = "add gpus:0 to the agent's --resources"
    else:
        offer, decline = set_up_again(name), "add `--set agent.devices=`"
    fix = f"On the master, run {offer}. To offer none on purpose, {decline}."
    if gpus.driver_error:
        text += f": {gpus.driver_error}"
        fix = f"Install or repair NVIDIA's driver, until `nvidia-smi` works. {fix}"
    yield Verdict(PROBLEM, text, f"{fix} An agent without `setup` needs --devices {_NVIDIA}.")


def _unoffered(gpus: Gpus) -> Iterator[Verdict]:
    """Check an agent that is meant to offer all of NVIDIA's GPUs, except the excluded ones."""
    if gpus.driver_error:
        if gpus.on_bus:
            fix = "Check that `nvidia-smi` works there."
            yield Verdict(SKIPPED, f"cannot count its GPUs: {gpus.driver_error}", fix)
    elif gpus.on_bus > gpus.in_driver:
        text = f"has {_count(gpus.on_bus)}, but the driver lists only {gpus.in_driver}"
        fix = (
            "Look for NVRM in `sudo dmesg` there, and check the cards' power and seating. To do "
            f"without a card, add gpus:{gpus.in_driver} to the agent's --resources."
        )
        yield Verdict(PROBLEM, text, fix)
    if gpus.late:
        text = f"does not offer {_count(gpus.late)} that appeared after the agent had started"
        yield Verdict(PROBLEM, text, f"To offer them, {_RESTART}.")
    if gpus.without_slices:
        text = f"has {_count(gpus.without_slices)} in MIG mode without any slice"
        yield Verdict(PROBLEM, text, f"Create slices or turn MIG off, and then {_RESTART}.")


def _count(number: int) -> str:
    return "1 NVIDIA GPU" if number == 1 else f"{number} NVIDIA GPUs"
