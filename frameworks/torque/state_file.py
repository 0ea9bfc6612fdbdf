"""The wrapper.json file, which preserves the framework id and nodes across restarts."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final

from frameworks.torque.core.records import NOTHING, Size
from mesos_py import MesosPyError
from mesos_py.base.atomic_files import write_atomically
from mesos_py.formats import FORMAT_KEY, pop_format

# Format 1 lacks the node fields `reserved` and `deadline_s`, whose defaults apply.
FORMAT: Final = 2


@dataclass(frozen=True, slots=True)
class NodeEntry:
    """The saved record of a batch node that has been launched, or is about to be.

    Attributes:
        name: The node's name, which is also its task ID.
        reserved: The part of the task's resources that is reserved for the role.
        deadline_s: The Unix time by which the node's jobs must end, or None.
    """

    name: str
    agent_id: str
    hostname: str
    size: Size
    address: str
    reserved: Size = NOTHING
    deadline_s: float | None = None


@dataclass(slots=True)
class WrapperState:
    """The wrapper's persistent state. Changes are written only by `save`.

    Attributes:
        framework_id: Empty before the first subscription.
        last: The most recently assigned node number. Numbers are never reused.
    """

    path: Path
    framework_id: str = ""
    last: int = 0
    nodes: dict[str, NodeEntry] = field(default_factory=dict)

    def save(self) -> None:
        """Write the state atomically. On OSError, the previous file is left intact."""
        content = {
            FORMAT_KEY: FORMAT,
            "framework_id": self.framework_id,
            "last": self.last,
            "nodes": [asdict(entry) for entry in self.nodes.values()],
        }
        write_atomically(self.path, json.dumps(content, indent=1) + "\n")


def read(path: Path) -> WrapperState:
    """Load the state, or return an empty one if the file does not exist.

    A damaged file raises MesosPyError, because it may list nodes that are still running.
    """
    state = WrapperState(path)
    try:
        content: Any = json.loads(path.read_text())
        pop_format(path, content, FORMAT)
        state.framework_id = str(content["framework_id"])
        state.last = int(content["last"])
        for each in content["nodes"]:
            entry = NodeEntry(
                str(each["name"]),
                str(each["agent_id"]),
                str(each["hostname"]),
                _size(each["size"]),
                str(each["address"]),
                _size(each["reserved"]) if "reserved" in each else NOTHING,
                None if each.get("deadline_s") is None else float(each["deadline_s"]),
            )
            state.nodes[entry.name] = entry
    except FileNotFoundError:
        return state
    except (ValueError, KeyError, TypeError) as error:
        raise MesosPyError(f"{path} is damaged ({error!r}): repair or remove it") from error
    return state


def _size(stored: Any) -> Size:
    return Size(int(stored["cpus"]), int(stored["mem_mb"]))
