"""Apply security policies, from operator calls and from edits of the leader's own files."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import cache, partial
from typing import Final

from master.api.operator.durable_changes import DurableChanges
from master.api.runtime.shell import Shell
from master.core import security_policy
from master.core.agents import registry_record
from master.core.state.registry import MAX_RECORD_BYTES, too_large
from master.core.tasks import account_work
from mesos_py.errors import Conflict, MesosPyError, Unavailable
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.security.logins import vouching
from mesos_py.security.policy import checks, contents
from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.policy.keeper import PolicyKeeper
from mesos_py.telemetry import logs
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import security_pb2 as sec

log = logs.get("master.security")

# How often to look for workplaces without work. Each change of them is a new policy revision.
_WORKPLACE_CHECK_S: Final = 30.0


class SecurityPolicyCalls:
    """The operator calls that read and change the security policy. Call `start` to enable them."""

    def __init__(self, shell: Shell, changes: DurableChanges) -> None:
        self._shell = shell
        self._changes = changes
        self._cluster = shell.core.cluster
        self._keeper = PolicyKeeper(Guard())
        # Cleared while a revision is being stored, so that the next revision waits and is checked
        # against the stored one.
        self._idle = asyncio.Event()
        self._idle.set()
        self._ended = False
        # The digest of each policy file (ACLs, tokens, CRL) at the time this master was elected.
        self._standby_files: dict[str, str] = {}
        self._workplace_check: asyncio.TimerHandle | None = None

    def start(self, keeper: PolicyKeeper, *, reset: bool = False, elected: bool = False) -> None:
        """Enforce the stored policy or, with `reset`, replace it with this master's policy files.

        If `elected` is set, file edits made before the election are ignored, because they could be
        very old.
        """
        if not keeper.enabled:
            return
        self._keeper = keeper
        if elected:
            self._standby_files = keeper.guard.files.text.digests
        stored, cached = security_policy.stored(self._cluster), keeper.revision
        if reset:
            log.warning("--reset-policy: this master's files replace the cluster's security policy")
            revision = self._revise(keeper.guard.files.text, "")
        elif cached.version > stored.version:
            # The registry is behind the local cache, so it was lost or restored from a backup. Use
            # the cached policy, so that revoked credentials stay revoked.
            log.warning("restoring the security policy from the cache", version=cached.version)
            revision = cached
        else:
            revision = stored
        keeper.install(revision)
        if revision is stored and not keeper.is_foreign:
            security_policy.distribute(self._cluster, stored, self._shell.now())
        else:
            # Pause policy distribution. Agents keep their current policy until the new one is
            # durable.
            self._cluster.security.paused = True
            if revision is not stored:
                self._store(revision, lambda: None)
        keeper.on_change = self._on_change
        self._on_change()
        self._schedule_workplace_check()

    def end(self) -> None:
        """Stop applying edits of the policy files when this master stops leading. Idempotent."""
        if not self._ended:
            self._ended = True
            self._keeper.on_change = lambda: None
            if self._workplace_check is not None:
                self._workplace_check.cancel()
            self._idle.set()

    def get(self, caller: Caller) -> op.Response:
        """Handle GET_SECURITY_POLICY."""
        if self._keeper.enabled:
            _require_administrator(caller)
        summary, policy = self._summary(), self._keeper.text
        summary.policy.acls, summary.policy.tokens, summary.policy.crl = policy
        return op.Response(type=op.Response.GET_SECURITY_POLICY, get_security_policy=summary)

    async def apply(self, call: op.Call, caller: Caller) -> op.Response:
        """Handle APPLY_SECURITY_POLICY, responding once the policy is durable and enforced here."""
        while not self._idle.is_set():
            await self._idle.wait()
        await self._changes.confirm_lease()
        if not self._keeper.enabled:
            raise Conflict("this master has no security policy; start it with --security-dir")
        _require_administrator(caller)
        if not self._cluster.options.durable:
            raise Conflict("this master could not keep a policy; start it with --work-dir or --zk")
        given, keeper = call.apply_security_policy, self._keeper
        text = PolicyText.of(given.acls, given.tokens, given.crl)
        before = keeper.text if keeper.revision.version else keeper.guard.files.text
        if text != keeper.text or not keeper.revision.version:
            if given.HasField("if_version") and given.if_version != keeper.revision.version:
                reason = f"version {keeper.revision.version} is in force"
                raise Conflict(f"if_version: {given.if_version}: {reason}", field="if_version")
            revision = self._revise(text, caller.principal or "")
            self._check(text, caller)
            await self._changes.done(partial(self._store, revision))
        summary = self._summary()
        summary.changed.extend(
            name for name, old, new in zip(text._fields, before, text, strict=True) if old != new
        )
        return op.Response(type=op.Response.APPLY_SECURITY_POLICY, apply_security_policy=summary)

    async def record_account(self, report: vouching.Report, caller: Caller) -> None:
        """Store what a login host reports about an account. Raises MesosPyError."""
        known = await self._settled_accounts()
        if (accounts := vouching.accept(caller, report, known)) == known:
            return
        await self._changes.done(partial(self._store_accounts, accounts))
        caller.record("update_account", object=report.user, groups=list(report.groups))
        if not report.groups:
            log.warning("account removed; `doctor` lists its running work", account=report.user)

    async def record_work(self, request: vouching.WorkRequest, caller: Caller) -> None:
        """Check and store that an account's work logs in on an agent. Raises MesosPyError."""
        known = await self._settled_accounts()
        record = registry_record.record_of(self._cluster, request.agent_id)
        owner = "" if record is None else record.owner
        present = account_work.accounts_on(self._cluster, request.agent_id, self._shell.now())
        if (accounts := vouching.accept_work(caller, request, known, owner, present)) != known:
            await self._changes.done(partial(self._store_accounts, accounts))

    def _schedule_workplace_check(self) -> None:
        loop = asyncio.get_running_loop()
        self._workplace_check = loop.call_later(_WORKPLACE_CHECK_S, self._check_workplaces)

    def _check_workplaces(self) -> None:
        """Tell all daemons where an account's work has ended, so that they close its streams."""
        self._schedule_workplace_check()
        known = list(self._keeper.revision.accounts)
        accounts_on = cache(partial(account_work.accounts_on, self._cluster, now=self._shell.now()))
        accounts = vouching.without_ended_work(known, accounts_on)
        if accounts != known and self._idle.is_set():
            self._store_accounts(accounts, lambda: None)

    async def _settled_accounts(self) -> list[sec.Account]:
        """Return the accounts once no revision is being stored. Raises Unavailable."""
        await self._changes.confirm_lease()
        while not self._idle.is_set():
            await self._idle.wait()
        if self._ended or not self._keeper.enabled:
            raise Unavailable("this master is not the leader")
        return list(self._keeper.revision.accounts)

    def _store_accounts(self, accounts: Sequence[sec.Account], done: Callable[[], None]) -> None:
        keeper = self._keeper
        text = keeper.text if keeper.revision.version else keeper.guard.files.text
        revision = self._revise(text, keeper.revision.author, accounts)
        if keeper.revision.version:
            revision.applied.CopyFrom(keeper.revision.applied)
        self._store(revision, done)

    def _summary(self) -> sec.Summary:
        summary = sec.Summary(leader=self._keeper.status)
        if self._keeper.revision.version:
            summary.revision.CopyFrom(self._keeper.revision)
            summary.revision.ClearField("packed")
        return summary

    def _revise(
        self, text: PolicyText, author: str, accounts: Sequence[sec.Account] | None = None
    ) -> sec.Revision:
        """Build the next revision of the security policy. Raises TooLarge."""
        revision = contents.pack(text)
        latest = max(security_policy.stored(self._cluster).version, self._keeper.revision.version)
        revision.version, revision.author = latest + 1, author
        revision.applied.nanoseconds = int(self._shell.now().wall_s * 1e9)
        revision.accounts.extend(self._keeper.revision.accounts if accounts is None else accounts)
        if (size := revision.ByteSize()) > MAX_RECORD_BYTES:
            raise too_large("the policy and its accounts", size, MAX_RECORD_BYTES)
        return revision

    def _check(self, text: PolicyText, caller: Caller | None) -> None:
        """Raise MesosPyError unless `text` may replace the policy in force."""
        guard = self._keeper.guard
        rules = contents.parse(text, guard.files.parse_revocations)
        checks.require_current(rules.revocations, guard.revocations, guard.files.authority_names)
        checks.require_administrator(rules.authorizer, caller.principal if caller else None)
        if caller is not None and (why := guard.why_invalid_under(rules, caller)) is not None:
            raise checks.lockout(caller.principal, why)

    def _store(self, revision: sec.Revision, done: Callable[[], None]) -> None:
        def enforce() -> None:
            # Reload the policy files first. They may already hold the new policy, and a reload
            # after `install` would mistake that content for a further edit.
            self._keeper.guard.reload()
            self._keeper.install(revision)
            self._idle.set()
            done()
            self._on_change()

        def on_durable() -> None:
            # Defer enforcement to the next event loop iteration. It closes streams, which is unsafe
            # while the master is in the middle of a state change.
            asyncio.get_running_loop().call_soon(enforce)

        self._idle.clear()
        security_policy.store(self._cluster, revision, on_durable, self._shell.now())
        self._shell.rearm()

    def _on_change(self) -> bool:
        """Apply edits of the local policy files. Return whether a registry write is pending."""
        keeper = self._keeper
        self._cluster.security.files_digest = keeper.guard.files.text.digest
        if self._idle.is_set() and not self._ended:
            try:
                if (text := self._edited_policy()) is not None:
                    self._store(self._revise(text, ""), lambda: None)
            except MesosPyError as error:
                keeper.reject_edits(error.message)
        return not self._idle.is_set()

    def _edited_policy(self) -> PolicyText | None:
        """Return the policy with local file edits applied, or None if there are no edits.

        Raises MesosPyError.
        """
        keeper, files = self._keeper, self._keeper.guard.files.text
        if keeper.is_foreign:
            log.warning("the files replace the security policy of another certificate authority")
            return files
        digests = files.digests
        # Ignore files that have not changed since the election, because they may be outdated. The
        # CRL is exempt, because its sequence number shows whether it is outdated.
        edited = [
            part
            for part in keeper.edited()
            if part == "crl" or digests[part] != self._standby_files.get(part)
        ]
        for part in edited:
            if part != "crl" and not keeper.is_based_on_revision(part):
                if "crl" in edited:
                    # Apply only the revocation list. `security revoke` edits other files too, and a
                    # conflict in those files must not delay the revocation.
                    edited = ["crl"]
                    break
                raise Conflict(
                    f"{part} was already out of date, and would undo other changes; "
                    "run `mesos-py security apply`"
                )
        if not edited:
            return None
        text = keeper.text._replace(**{part: getattr(files, part) for part in edited})
        self._check(text, None)
        return text


def _require_administrator(caller: Caller) -> None:
    # A principal that may change the policy can give itself every permission.
    authorizer = caller.policy.authorizer
    if caller.principal is None or not authorizer.is_administrator(caller.principal):
        raise caller.denied("the security policy", None, "administrators only")
