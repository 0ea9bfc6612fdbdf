"""Write the heartbeat file, and use it to tell a rebooted host from a cloned one."""

from __future__ import annotations

import asyncio
from pathlib import Path

from agent.checkpoint import heartbeat
from agent.checkpoint.heartbeat import Heartbeat, Machine
from agent.core.state.agent_state import AgentState
from mesos_py.base.clock import SystemClock
from mesos_py.telemetry import logs

log = logs.get("agent")


def recognize_host(state: AgentState, work_dir: Path, machine: Machine) -> None:
    """Stop reporting the work directory as moved if it is still on the same machine."""
    if state.moved and (last := heartbeat.read(work_dir)) is not None:
        state.moved = not machine.is_same_as(last.machine)


async def write_heartbeats(
    state: AgentState, work_dir: Path, machine: Machine, registered: asyncio.Event
) -> None:
    """Write one heartbeat, and then more while containers run, until cancelled."""
    if state.moved or not state.containers:
        # Wait until a master accepts this agent. Otherwise, an agent on a cloned disk could record
        # its own machine in the heartbeat file, and later be mistaken for the original agent.
        await registered.wait()
    is_written, problem = False, ""
    while True:
        if state.containers or not is_written:
            beat = Heartbeat(machine, SystemClock().now())
            try:
                await asyncio.to_thread(heartbeat.write, work_dir, beat)
                is_written, problem = True, ""
            except OSError as error:
                if problem != str(error):
                    log.warning("heartbeat file cannot be written", error=error)
                problem = str(error)
        await asyncio.sleep(heartbeat.INTERVAL_S)
