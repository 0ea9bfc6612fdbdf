"""Run Dask workers in a mesos-py task. On SIGTERM, they move their data to other workers."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import importlib.util
import json
import multiprocessing.util
import os
import signal
import sys
import traceback
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from frameworks.dask import tls_errors
from frameworks.runtime.worker_devices import divide
from mesos_py.errors import MesosPyError, shortened

if TYPE_CHECKING:
    from distributed import Nanny, Security

MODULE: Final = "frameworks.dask.worker"
# The environment variable with the task's settings. Its value is a JSON object with "config" for
# dask.config, "security" for Security, "nanny" for Nanny, the workers' "names", and the task's
# "devices".
SETTINGS_VARIABLE: Final = "MESOS_PY_DASK_WORKER"
NOT_INSTALLED: Final = "Dask's distributed package is not installed: pip install 'mesos-py[dask]'"
# Topics of the events that workers log on the scheduler.
UNREADABLE_TOPIC: Final = "mesos-py-unreadable-task"
SHADOWED_TOPIC: Final = "mesos-py-shadowed-module"
_RETRY_S: Final = 2.0
_CONNECT_S: Final = 15.0


def _create_worker(class_name: str, sandbox: str, /, **options: Any) -> object:
    """Prepare the process that a nanny has spawned, and create its worker."""
    from distributed.utils import import_term

    # Leave the task's process group, so that SIGTERM reaches only the Dask nanny that manages this
    # worker.
    os.setpgid(0, 0)
    tls_errors.install()
    shadowed = shadowed_modules(Path(sandbox))
    # The worker's own imports are done, so the user's modules can now precede installed modules.
    sys.path.insert(0, sandbox)
    worker = import_term(class_name)(**options)
    _report_import_problems(worker, shadowed)
    return worker


def shadowed_modules(sandbox: Path) -> list[str]:
    """List the modules and packages in `sandbox` whose names this process has already imported."""
    names = {path.stem for path in sandbox.glob("*.py")}
    names |= {path.parent.name for path in sandbox.glob("*/*.py")}
    return sorted((names - {"__main__"}) & sys.modules.keys())


def _report_import_problems(worker: Any, shadowed: list[str]) -> None:
    """Make `worker` tell the scheduler about shadowed modules and tasks that it cannot unpickle.

    When unpickling fails, Dask closes the worker with status 0 and records the cause only in the
    worker's log.
    """
    from distributed.comm.core import CommClosedError

    handle_stream = worker.handle_stream

    async def report(topic: str, **event: object) -> None:
        # A scheduler that lists log_event in blocked_handlers raises ValueError.
        with contextlib.suppress(OSError, ValueError):
            await worker.scheduler.log_event(topic=topic, msg=event)

    async def read(original: Any, *args: Any, **kwargs: Any) -> Any:
        try:
            return await original(*args, **kwargs)
        except CommClosedError:
            raise
        except Exception as error:
            # Report the cause before re-raising. The error closes the connection, and the Dask
            # scheduler then fails the task.
            cause = shortened(f"{type(error).__name__}: {error}")
            await report(UNREADABLE_TOPIC, name=worker.name, cause=cause)
            raise

    async def handle(comm: Any, *args: Any, **kwargs: Any) -> None:
        for module in shadowed:
            await report(SHADOWED_TOPIC, module=module)
        comm.read = functools.partial(read, comm.read)
        await handle_stream(comm, *args, **kwargs)

    worker.handle_stream = handle


async def _serve(settings: dict[str, Any]) -> None:
    import dask.config
    from distributed import Nanny, Security

    class TidyNanny(Nanny):
        spawning = 0

        async def instantiate(self) -> Any:
            TidyNanny.spawning += 1
            try:
                status = await super().instantiate()
            finally:
                TidyNanny.spawning -= 1
            if not TidyNanny.spawning:
                _unlink_semaphores()
            return status

    dask.config.update(dask.config.config, settings["config"])
    sandbox = str(Path.cwd())
    # Let the nannies import preloads and plugins from the sandbox.
    sys.path.append(sandbox)
    options = {"death_timeout": 60, "local_directory": sandbox, **settings["nanny"]}
    class_name = options.get("worker_class") or "distributed.Worker"
    options["worker_class"] = functools.partial(_create_worker, class_name, sandbox)
    security = Security(**settings["security"])
    await _check_reachable(options["scheduler_ip"], security)
    # Handle SIGTERM before starting the nannies, because a worker can receive data before its nanny
    # has finished starting.
    terminated = asyncio.Event()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, terminated.set)

    async def run(name: str, devices: dict[str, str]) -> None:
        own: dict[str, Any] = options | {"env": (options.get("env") or {}) | devices}
        async with TidyNanny(name=name, security=security, **own) as nanny:
            ends = (nanny.finished(), _retire(nanny, terminated))
            tasks = [asyncio.create_task(each) for each in ends]
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in tasks:
                task.cancel()

    shares = divide(settings["devices"], len(settings["names"]), os.environ)
    await asyncio.gather(*map(run, settings["names"], shares, strict=False))


def _unlink_semaphores() -> None:
    """Unlink the nannies' semaphores, which SIGKILL would leave in /dev/shm.

    The workers have already opened the semaphores. `multiprocessing` has no public API for
    unlinking them early.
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
    # Change to the sandbox, because an image may set a different working directory.
    os.chdir(os.environ.get("MESOS_SANDBOX", "."))
    tls_errors.install()
    try:
        asyncio.run(_serve(json.loads(os.environ.pop(SETTINGS_VARIABLE))))
    except MesosPyError as error:
        sys.exit(error.message)
    except RuntimeError as error:
        # Print the root cause last. The client shows only the end of the log, and Dask's own error
        # says just "failed to start".
        traceback.print_exc()
        cause: BaseException = error
        while cause.__cause__ is not None:
            cause = cause.__cause__
        sys.exit(f"cause: {type(cause).__name__}: {cause}")


if __name__ == "__main__":
    main()
