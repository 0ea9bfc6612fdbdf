"""Read the devices that an agent has assigned to a worker's task."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from mesos_py.errors import MesosPyError

_CUDA: Final = "CUDA_VISIBLE_DEVICES"


def addresses(resource: str, count: int, environ: Mapping[str, str]) -> list[str]:
    """Return the IDs of the task's devices, such as CUDA device numbers. Raises MesosPyError."""
    assigned = _listed(environ, _variable(resource))
    if resource != "gpus":
        # A resource without devices, such as licenses, has no IDs, so number its units from 0.
        return assigned or list(map(str, range(count)))
    if len(assigned) != count:
        raise MesosPyError(f"the agent assigned {len(assigned)} of {count} GPUs")
    # Prefer CUDA_VISIBLE_DEVICES. If the agent isolates devices, CUDA numbers the task's GPUs from
    # 0, which differs from the host's numbering.
    visible = _listed(environ, _CUDA)
    return visible if len(visible) == count else assigned


def divide(
    amounts: Mapping[str, int], parts: int, environ: Mapping[str, str]
) -> list[dict[str, str]]:
    """Return environment variables that split the task's devices evenly among `parts` processes.

    Raises MesosPyError.
    """
    lists = {name: _listed(environ, name) for name in map(_variable, amounts) if name in environ}
    if "gpus" in amounts:
        lists[_CUDA] = addresses("gpus", amounts["gpus"], environ)
    return [{k: ",".join(ids[part::parts]) for k, ids in lists.items()} for part in range(parts)]


def _variable(resource: str) -> str:
    return "MESOS_PY_DEVICES_" + re.sub(r"\W", "_", resource.upper())


def _listed(environ: Mapping[str, str], name: str) -> list[str]:
    return environ[name].split(",") if environ.get(name) else []
