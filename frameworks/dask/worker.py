"""The program of a worker task: a Dask nanny that hands over its data on SIGTERM."""

from __future__ import annotations

import asyncio
import contextlib
import importlib.util
import json
import multiprocessing.util
import os
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from mesos_py.errors import MesosPyError

if TYPE_CHECKING:
    from distributed import Nanny, Security

MODULE: Final = "frameworks.dask.worker"
# A JSON object with "config" for dask.config, "security" for Security and "nanny" for Nanny.
SETTINGS_VARIABLE: Final = "MESOS_PY_DASK_WORKER"
NOT_INSTALLED: Final = "Dask's distributed package is not installed: pip install 'mesos-py[dask]'"
_RETRY_S: Final = 2.0
_CONNECT_S: Final = 15.0


def dask_setup(worker: object) -> None:
    """Leave the task's process group, so that SIGTERM reaches only the nanny. A preload hook."""
    os.setpgid(0, 0)


async def _serve(settings: dict[str, Any]) -> None:
    import dask.config
    from distributed import Nanny, Security

    class TidyNanny(Nanny):
        async def instantiate(self) -> Any:
            status = await super().instantiate()
            _unlink_semaphores()
            return status

    dask.config.update(dask.config.config, settings["config"])
    options = {"death_timeout": 60, "local_directory": str(Path.cwd()), **settings["nanny"]}
    preload = options.pop("preload", dask.config.get("distributed.worker.preload"))
    preload = [MODULE, *([preload] if isinstance(preload, str) else preload)]
    security = Security(**settings["security"])
    await _check_reachable(options["scheduler_ip"], security)
    # The worker can hold data before the nanny has finished starting.
    terminated = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)
    async with TidyNanny(security=security, preload=preload, **options) as nanny:
        ends = [
            asyncio.create_task(each) for each in (nanny.finished(), _retire(nanny, terminated))
        ]
        await asyncio.wait(ends, return_when=asyncio.FIRST_COMPLETED)


def _unlink_semaphores() -> None:
    """Remove the names of the nanny's semaphores, which SIGKILL would leave in /dev/shm.

    The worker has opened them by now. multiprocessing has no public way to do this early.
    """
    for finalizer in list(getattr(multiprocessing.util, "_finalizer_registry", {}).values()):
        if getattr(finalizer._callback, "__qualname__", "") == "SemLock._cleanup":
            finalizer()


async def _check_reachable(address: str, security: Security) -> None:
    from distributed.comm.core import connect

    try:
        comm = await connect(address, _CONNECT_S, **security.get_connection_args("worker"))
    except OSError as error:
        raise MesosPyError(
            f"cannot reach the Dask scheduler at {address}: {error.__cause__ or error}; set `host` "
            "to an address of the client that this agent can reach"
        ) from None
    await comm.close()


async def _retire(nanny: Nanny, terminated: asyncio.Event) -> None:
    await terminated.wait()
    with contextlib.suppress(OSError):
        # The scheduler refuses while no other worker can take the data, and one may be starting.
        while True:
            if await nanny.scheduler.retire_workers(names=[nanny.name], close_workers=True):
                return
            await asyncio.sleep(_RETRY_S)


def main() -> None:
    if importlib.util.find_spec("distributed") is None:
        sys.exit(f"{sys.executable}: {NOT_INSTALLED}")
    try:
        asyncio.run(_serve(json.loads(os.environ.pop(SETTINGS_VARIABLE))))
    except MesosPyError as error:
        sys.exit(error.message)


if __name__ == "__main__":
    main()
