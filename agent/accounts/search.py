"""Look up many accounts for `doctor`, in a child process that runs this module.

A thread would not do. Python holds the GIL while it lists all accounts or an account's groups, so a
slow directory server would stop the agent's event loop.
"""

from __future__ import annotations

import asyncio
import contextlib
import pwd
import sys
from asyncio.subprocess import DEVNULL, PIPE
from typing import Final

from agent.accounts import database
from agent.os_level.people import local_accounts
from agent.os_level.users import Users
from mesos_py.errors import Refused
from mesos_py.v1.inspection_pb2 import Account, AccountQuery, Accounts

TIMEOUT_S: Final = 20.0
_EXIT_WAIT_S: Final = 2.0
_NO_SWITCH: Final = "--no-switch-user"


class AccountSearch:
    """Answers one query at a time. `switch` is the agent's `--switch-user`."""

    def __init__(self, *, switch: bool) -> None:
        self.argv = [sys.executable, "-P", "-m", __name__, *([] if switch else [_NO_SWITCH])]
        self._lock = asyncio.Lock()

    async def find(self, query: AccountQuery) -> Accounts:
        """Answer a query. A failure is reported in `Accounts.error`."""
        try:
            async with asyncio.timeout(TIMEOUT_S), self._lock:
                return await self._ask_child(query)
        except TimeoutError:
            return Accounts(error=f"its user database did not answer within {TIMEOUT_S:g} s")
        except OSError as error:
            return Accounts(error=f"the lookup cannot start: {error}")

    async def _ask_child(self, query: AccountQuery) -> Accounts:
        child = await asyncio.create_subprocess_exec(
            *self.argv, stdin=PIPE, stdout=PIPE, stderr=DEVNULL, cwd="/", start_new_session=True
        )
        try:
            output, _ = await child.communicate(query.SerializeToString())
        finally:
            with contextlib.suppress(ProcessLookupError):
                child.kill()
            # A process that is stuck in the kernel survives SIGKILL.
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(child.communicate(), _EXIT_WAIT_S)
        if child.returncode:
            return Accounts(error=f"the lookup ended with status {child.returncode}")
        return Accounts.FromString(output)


def answer(query: AccountQuery, users: Users) -> Accounts:
    """Describe the accounts that a query names or implies. Blocks."""
    members, unknown_groups = database.members_of(query.groups)
    members |= database.groups_of(query.names, query.groups)
    found = Accounts(unknown_groups=unknown_groups)
    local = local_accounts()
    for name in dict.fromkeys([*query.names, *members]):
        account = found.accounts.add(name=name, is_local=name in local, groups=members.get(name))
        _try_launch(account, users)
    return found


def _try_launch(account: Account, users: Users) -> None:
    with contextlib.suppress(KeyError):
        account.exists = bool(pwd.getpwnam(account.name))
    if users.known(account.name) is not None:
        return  # The agent runs all tasks as its own user.
    try:
        account.uid = users.credentials_of(account.name)[0].uid
    except Refused as error:
        account.problem = error.message


if __name__ == "__main__":
    _query = AccountQuery.FromString(sys.stdin.buffer.read())
    _users = Users(switch=_NO_SWITCH not in sys.argv)
    sys.stdout.buffer.write(answer(_query, _users).SerializeToString())
