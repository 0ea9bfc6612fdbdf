"""Run NVIDIA's tools to create the device nodes and the CDI file that the GPUs lack."""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from asyncio.subprocess import DEVNULL, PIPE
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from agent.core.state.device_pool import Device
from mesos_py.errors import shortened
from mesos_py.telemetry import logs

log = logs.get("agent.devices")

# The first CUDA program creates these nodes, but no program gets a GPU while a node is missing.
_MODPROBE_OPTIONS: Final = {"/nvidia-uvm": ("-u", "-c=0"), "/nvidia-modeset": ("-m",)}
_CTK: Final = "nvidia-ctk system create-device-nodes --control-devices --load-kernel-modules"


class Repairs:
    """The repairs of one run of the agent.

    Attributes:
        cdi_file: Where the agent generates a CDI file if the host has no current one.
    """

    def __init__(self, work_dir: Path, timeout_s: float, *, runs_images: bool) -> None:
        self.cdi_file = work_dir / "generated-cdi/nvidia.yaml"
        self._timeout_s, self._runs_images = timeout_s, runs_images
        # What the GPUs lacked when the agent last generated the file.
        self._tried: set[str] = set()

    def discard_cdi_file(self) -> None:
        """Delete the generated file, which may be from before a reboot. Raises OSError."""
        self.cdi_file.unlink(missing_ok=True)

    def curable(self, gpus: Sequence[Device]) -> set[str]:
        """Return the problems that a new CDI file may solve."""
        lacks = {each.image_problem for each in gpus if self._runs_images}
        lacks = (lacks | {each.problem for each in gpus if each.is_slice}) - {""}
        return lacks if lacks - self._tried and shutil.which("nvidia-ctk") else set()

    async def create_nodes(self, gpus: Sequence[Device]) -> None:
        """Create each control node whose absence makes a GPU unusable."""
        for node, options in _MODPROBE_OPTIONS.items():
            if any(node in each.problem for each in gpus):
                has_modprobe = shutil.which("nvidia-modprobe")
                # A failure needs no report, because the GPU's problem still names the node.
                await self._run(["nvidia-modprobe", *options] if has_modprobe else _CTK.split())

    async def generate_cdi_file(self, gpus: Sequence[Device]) -> None:
        """Have the Container Toolkit describe the host as it is now, if that may help."""
        if not (lacks := self.curable(gpus)):
            return
        argv = ["nvidia-ctk", "cdi", "generate", "--device-name-strategy=uuid"]
        argv.append(f"--output={self.cdi_file}")
        if failure := await self._run(argv):
            log.warning("cannot generate a CDI file", command=" ".join(argv), error=failure)
        else:
            log.info("generated a CDI file", path=str(self.cdi_file))
        self._tried = lacks

    async def _run(self, argv: Sequence[str]) -> str:
        """Run a tool, and return why it failed, or ""."""
        try:
            tool = await asyncio.create_subprocess_exec(*argv, stdout=DEVNULL, stderr=PIPE)
        except OSError as error:
            return str(error)
        try:
            async with asyncio.timeout(self._timeout_s):
                lines = (await tool.communicate())[1].decode(errors="replace").splitlines()
        except TimeoutError:
            return f"no answer within {self._timeout_s:g} s"
        finally:
            with contextlib.suppress(ProcessLookupError):
                tool.kill()
        last = lines[-1] if lines else f"exit code {tool.returncode}"
        return shortened(last, 300) if tool.returncode else ""
