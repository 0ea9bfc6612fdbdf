"""A framework that measures the milliseconds from reviving offers to receiving one."""

from __future__ import annotations

import asyncio
import json
import time
from pathlib import Path
from typing import Final

import click

from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import Filters, FrameworkInfo

_PAUSE_S: Final = 0.1


async def _measure(master: str, samples: int) -> list[float]:
    delays, revived_s = [], None
    async with SchedulerClient(FrameworkInfo(name="probe"), master) as client:
        async for event in client:
            if event.type != Event.OFFERS:
                continue
            if revived_s is not None:
                delays.append(1000 * (time.perf_counter() - revived_s))
            if len(delays) == samples:
                break
            client.set_needs_offers(False)
            client.decline_offers(event.offers.offers, Filters(refuse_seconds=3600))
            await asyncio.sleep(_PAUSE_S)
            revived_s = time.perf_counter()
            client.set_needs_offers(True)
    return delays


@click.command()
@click.argument("master")
@click.argument("samples", type=int)
@click.option("--out", type=Path, required=True)
def main(master: str, samples: int, out: Path) -> None:
    out.write_text(json.dumps(asyncio.run(_measure(master, samples))))


if __name__ == "__main__":
    main()
