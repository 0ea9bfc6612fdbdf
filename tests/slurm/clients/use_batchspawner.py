"""Start, poll and stop a stand-in for a notebook server, as JupyterHub does."""

import asyncio
import getpass
import os
from pathlib import Path
from unittest.mock import Mock

from batchspawner import SlurmSpawner
from jupyterhub.objects import Hub


async def main():
    user = Mock(url="/user/test/")
    user.name = user.escaped_name = getpass.getuser()
    spawner = SlurmSpawner(
        user=user,
        hub=Hub(),
        db=Mock(),
        exec_prefix="",
        req_homedir=str(Path.home()),
        env_keep=["PATH", "MESOS_PY_MASTER", "MESOS_PY_IDENTITY"],
        batchspawner_singleuser_cmd="",
        cmd=[f"sh -c '{os.environ['GATED']}; exec sleep 600'"],
    )
    # A real server reports its port to the hub.
    spawner.mock_port = 8888
    host, _ = await spawner.start()
    assert host in ("n1", "n2"), host
    while not os.access("finished", os.F_OK):
        assert await spawner.poll() is None
        await asyncio.sleep(1)
    assert await spawner.poll() is None
    await spawner.stop()
    assert await spawner.poll() == 1


if __name__ == "__main__":
    asyncio.run(main())
