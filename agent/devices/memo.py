"""The file `devices.json`, with the facts about devices that must outlive the agent's ID."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from mesos_py.base.atomic_files import write_durably
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format

NAME: Final = "devices.json"
FORMAT: Final = 2


@dataclass(frozen=True)
class Memo:
    """Tables by device name.

    Attributes:
        holds: The operator's reason for deactivating a device.
        models: The product name, for a start at which the driver does not answer.
        slices: The resource of a MIG slice, which must not change while tasks run.
        xids: The ID of the boot, a space, and the Xid error that withholds the GPU in that boot.
    """

    holds: dict[str, str] = field(default_factory=dict)
    models: dict[str, str] = field(default_factory=dict)
    slices: dict[str, str] = field(default_factory=dict)
    xids: dict[str, str] = field(default_factory=dict)


def read(work_dir: Path) -> Memo:
    """Read the file, if there is one. Raises InvalidValue."""
    path = work_dir / NAME
    try:
        content = json.loads(path.read_bytes())
        pop_format(path, content, FORMAT)
        return Memo(**{n: {k: str(v) for k, v in table.items()} for n, table in content.items()})
    except FileNotFoundError:
        return Memo()
    except InvalidValue:
        raise
    except (OSError, ValueError, TypeError, AttributeError, RecursionError) as error:
        reason = f"cannot be read ({error}); delete the file to reactivate all devices"
        raise InvalidValue(NAME, str(path), reason) from None


def write(work_dir: Path, memo: Memo) -> None:
    """Replace the file durably. Raises OSError."""
    write_durably(work_dir / NAME, json.dumps({FORMAT_KEY: FORMAT, **asdict(memo)}).encode())
