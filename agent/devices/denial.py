"""Follow the policy's switch that denies the GPUs to the logins of admitted accounts."""

from __future__ import annotations

import asyncio
import contextlib
import pwd
from collections.abc import Iterable
from typing import Final

from agent.core.resources import denied_gpus
from agent.core.state.device_pool import DevicePool
from agent.os_level.people import is_person, local_accounts
from mesos_py.errors import MesosPyError
from mesos_py.host.gpu_denial import TASK_GID, GpuDenial
from mesos_py.security.guard import Guard
from mesos_py.security.logins.admission import EVERYONE, Admission
from mesos_py.security.logins.names import PREFIX
from mesos_py.telemetry import logs

log = logs.get("agent.devices")

# The driver can create a node at any time, and an exempt task can end.
_CHECK_S: Final = 5.0


class DenialKeeper:
    """Keeps the host's `GpuDenial` in step with the policy and with the agent's GPUs."""

    def __init__(self, denial: GpuDenial, pool: DevicePool, hostname: str) -> None:
        self._denial, self._pool, self._hostname = denial, pool, hostname.lower()
        if denial.exists:
            # The nodes are still denied, and a task may start before the first update.
            pool.gpu_group = TASK_GID

    async def run(self, guard: Guard) -> None:
        """Update the host after each change of the policy, and periodically, until cancelled."""
        changed, problem = asyncio.Event(), ""
        guard.on_acls_changed(changed.set)
        while True:
            changed.clear()
            try:
                await self.update(guard.policy.authorizer.admission)
                problem = ""
            except (MesosPyError, OSError) as error:
                if problem != str(error):
                    log.error("cannot change the access of logins to the GPUs", error=error)
                problem = str(error)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_CHECK_S):
                    await changed.wait()

    async def update(self, admission: Admission) -> None:
        """Deny or allow the GPUs. Raises MesosPyError or OSError."""
        pool = self._pool
        if not (admission.denies_gpus and pool.measured):
            await asyncio.to_thread(self._denial.remove)
            pool.gpu_group = None
            return
        await asyncio.to_thread(self._denial.create_group)
        # From here on, each task either gets the group or is already among the holders.
        pool.gpu_group = TASK_GID
        nodes = denied_gpus.nodes(pool)
        await asyncio.to_thread(self._apply, admission, nodes)

    def _apply(self, admission: Admission, nodes: denied_gpus.Nodes) -> None:
        uids = {path: _uids(users) for path, users in nodes.exempt.items()}
        groups = [each for each in admission.groups if each != EVERYONE]
        if EVERYONE in admission.groups:
            # No Unix group has everyone, so each person's primary group stands in.
            known = (name for name, own in admission.accounts.items() if EVERYONE in own)
            local = (name for name, uid in local_accounts().items() if is_person(name, uid))
            groups += (PREFIX + name for name in sorted({*local, *known}))
        # Outside its tasks, an account can use `mesos-py` only on a login host.
        login_host = "" if self._hostname in admission.hosts else next(iter(admission.hosts), "")
        self._denial.apply(groups, uids, keep=not nodes.is_complete, login_host=login_host)


def _uids(users: Iterable[str]) -> list[int]:
    found = []
    for name in users:
        with contextlib.suppress(KeyError):
            found.append(pwd.getpwnam(name).pw_uid)
    return found
