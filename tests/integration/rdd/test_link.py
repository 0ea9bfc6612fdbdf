import subprocess
import sys

from tests.kit.local import LIMIT_S

# A gRPC operation outlives its loop, as the scheduler driver's can when a context stops.
PROGRAM = """
import asyncio, time
from frameworks.rdd.driver.executor_links import Link
from mesos_py.transport import rpc

async def abandon():
    channel = rpc.open_channel(link.address)
    asyncio.ensure_future(channel._channel.watch_connectivity_state(0, time.time() + 0.1))
    await asyncio.sleep(0)
    return channel

link = Link("s" * 64, None)
link.start("127.0.0.1", "127.0.0.1", 0)
channel = asyncio.run(abandon())
time.sleep(0.5)
link.stop()
"""


def test_grpc_completion_on_a_closed_event_loop_prints_no_traceback():
    done = subprocess.run(
        [sys.executable, "-c", PROGRAM], capture_output=True, text=True, timeout=LIMIT_S
    )
    assert (done.returncode, done.stderr) == (0, "")
