"""The client that replays a recording against the echo server."""

from __future__ import annotations

import asyncio
import gc
import json
import time
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import click

from bench.master_cpu.echo import STREAM
from bench.master_cpu.recording import AGENT, Script, load
from bench.processes import cpu_seconds
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2_grpc, scheduler_pb2_grpc


async def play(call: Any, script: Script) -> None:
    for inward, message in script.entries:
        if inward:
            await call.write(message)
        else:
            await call.read()


async def replay(scripts: list[Script], server: str, server_pid: int) -> dict[str, float]:
    """Replay the scripts twice and return the server CPU and wall time of the second pass."""
    async with AsyncExitStack() as channels:
        calls = []
        for number, script in enumerate(scripts):
            channel = await channels.enter_async_context(rpc.open_channel(server))
            if script.kind == AGENT:
                method: Any = agent_pb2_grpc.AgentServiceStub(channel).Connect
            else:
                method = scheduler_pb2_grpc.SchedulerServiceStub(channel).Subscribe
            calls.append(method(metadata=((STREAM, str(number)),)))
        await asyncio.gather(*(call.initial_metadata() for call in calls))
        results = {}
        for _ in range(2):
            start_s, cpu = time.monotonic(), cpu_seconds([server_pid])
            await asyncio.gather(*map(play, calls, scripts, strict=False))
            seconds = time.monotonic() - start_s
            await asyncio.sleep(0.1)  # let the server read the last messages
            results = {"cpu_s": cpu_seconds([server_pid]) - cpu, "seconds": seconds}
        for call in calls:
            call.cancel()
    return results


@click.command()
@click.option("--recording", type=click.Path(path_type=Path), required=True)
@click.option("--server", required=True)
@click.option("--server-pid", type=int, required=True)
@click.option("--out", type=click.Path(path_type=Path), required=True)
def main(recording: Path, server: str, server_pid: int, out: Path) -> None:
    scripts = load(recording)
    gc.freeze()
    gc.disable()
    out.write_text(json.dumps(asyncio.run(replay(scripts, server, server_pid))))


if __name__ == "__main__":
    main()
