"""The changes that dialogs make. Each one also answers a dry run, which its dialog shows first."""

from __future__ import annotations

from typing import Final

from master.console.changes import agents, form
from master.console.paging import Json, Query
from master.console.wording import sentence

CHANGES: Final[dict[str, form.Change]] = {
    "drain": agents.drain,
    "deactivate": agents.deactivate,
    "reactivate": agents.reactivate,
    "gone": agents.gone,
    "end-maintenance": agents.end_maintenance,
    "withhold-device": agents.withhold_device,
    "return-device": agents.return_device,
}


async def change(query: Query, body: bytes) -> Json:
    """Make the change that the parameter `change` names, or with `dry_run`, only describe it."""
    make = CHANGES[query.choice("change", CHANGES) or query.required("change")]
    given = form.read(query, body)
    try:
        return {"lines": [sentence(line) for line in await make(given)]}
    finally:
        # Clear after a refusal too, because it may come from a stale cached revision.
        if not given.is_dry:
            query.cache.clear()
