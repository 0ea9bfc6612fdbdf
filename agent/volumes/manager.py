"""The volume services that the shell needs to run volume effects."""

from __future__ import annotations

from typing import NamedTuple

from agent.volumes.eraser import Eraser
from agent.volumes.links import VolumeLinks


class VolumeManager(NamedTuple):
    """An agent's volume linker and background eraser."""

    links: VolumeLinks
    eraser: Eraser
