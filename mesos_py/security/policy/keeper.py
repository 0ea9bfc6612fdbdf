"""A daemon's copy of the cluster's security policy.

Until a policy is applied, a daemon enforces its own files. Afterwards it enforces the leader's
revision, which it caches so that a restart never falls back to older files.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Callable
from pathlib import Path
from typing import Final

from google.protobuf.message import DecodeError

from mesos_py.base.atomic_files import write_durably
from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, check_format
from mesos_py.security.authorization.authorizer import with_accounts
from mesos_py.security.guard import Guard
from mesos_py.security.policy import checks, contents
from mesos_py.security.policy.contents import PolicyText
from mesos_py.security.tls.revocation import Revocations
from mesos_py.telemetry import logs
from mesos_py.v1 import security_pb2 as sec

log = logs.get("security")

CACHE_NAME: Final = "security-policy.json"
# Format 2 added Unix accounts to the revision, so format 1 needs no conversion.
FORMAT: Final = 2


class PolicyKeeper:
    """The part of a daemon that applies and caches the security policy from the leader.

    A daemon without ACLs ignores that policy, because its clients may have no credentials. Use this
    class only on the event loop.
    """

    def __init__(self, guard: Guard, work_dir: Path | None = None) -> None:
        """Enforce the cached policy, if any. Raises InvalidValue for a newer cache format."""
        self.guard = guard
        self.enabled = bool(guard.files.text.acls)
        self._cache = None if work_dir is None else work_dir / CACHE_NAME
        self.revision = sec.Revision()
        self.text = PolicyText()
        self._lists = Revocations()
        # The digest of each local policy file, for detecting edits. A digest is updated when the
        # file matches the cluster's policy, or when a new policy supersedes the file.
        self._seen: dict[str, str] = {}
        self._failure = self._rejection = self._problem = ""
        self._status = sec.Status()
        # A callback for possible changes to the local files, the policy revision or the status. A
        # true result suppresses the report of policy problems. The leader returns true while it
        # stores a new revision, which will resolve any local edits.
        self.on_change: Callable[[], object] = lambda: None
        if self.enabled:
            self._load()
            guard.on_reload(self._files_changed)
            self._changed()

    @property
    def status(self) -> sec.Status:
        return self._status

    def install(self, revision: sec.Revision) -> None:
        """Enforce a policy revision, or the local files if the revision's version is 0.

        A failure is reported in `status`.
        """
        if not self.enabled or revision == self.revision:
            return
        try:
            self._enforce(revision)
        except InvalidValue as error:
            self._failure = f"version {revision.version} is not in effect: {error.message}"
        else:
            log.info("security policy installed", version=revision.version)
            self._rejection = ""
            self._save()
        self._changed()

    def edited(self) -> list[str]:
        """Return the local policy files with edits that the cluster's policy does not include."""
        if not self.revision.version:
            return []
        files = self.guard.files.text.digests
        return [name for name, digest in files.items() if digest != self._seen.get(name)]

    def is_based_on_revision(self, part: str) -> bool:
        """Return whether a local policy file matched the cluster's policy before it was edited."""
        return self._seen.get(part) == self.text.digests[part]

    @property
    def is_foreign(self) -> bool:
        """Whether the applied policy is from a security directory that has been replaced."""
        files = self.guard.files
        is_trusted = not files.authority_names.isdisjoint(self._lists.latest)
        own = files.rules(None).revocations
        return not is_trusted and checks.is_of_replaced_directory(self._lists, own)

    def reject_edits(self, why: str) -> None:
        """Record why the leader refuses to apply the edits to its local policy files."""
        self._rejection = why
        self._update_status()
        self.guard.report_policy_problem(self._problem)

    def _enforce(self, revision: sec.Revision) -> None:
        text, rules = PolicyText(), None
        if revision.version:
            text = contents.unpack(revision)
            rules = contents.parse(text, self.guard.files.parse_revocations)
            accounts = {each.name: tuple(each.groups) for each in revision.accounts}
            places = {each.name: tuple(each.workplaces) for each in revision.accounts}
            rules = rules._replace(authorizer=with_accounts(rules.authorizer, accounts, places))
        files, before = self.guard.files.text.digests, self.text.digests
        for name, digest in text.digests.items():
            if not self.revision.version or digest != before[name]:
                self._seen[name] = files[name]
        self.revision, self.text, self._failure = revision, text, ""
        self._lists = rules.revocations if rules else Revocations()
        self.guard.enforce(rules, revision.version)

    def _files_changed(self) -> None:
        self._rejection = ""
        self._changed()

    def _changed(self) -> None:
        self._update_status()
        if not self.on_change():
            self.guard.report_policy_problem(self._problem)

    def _update_status(self) -> None:
        files = self.guard.files.text
        if self.revision.version:
            matching = dict(files.digests.items() & self.text.digests.items())
            if not matching.items() <= self._seen.items():
                self._seen.update(matching)
                self._save()
        problem = self._failure
        # Report local edits that have no effect. A local revocation list (CRL) always takes effect,
        # so report an edited CRL only if the leader refused to apply it to the cluster.
        ignored = [name for name in self.edited() if name != "crl" or self._rejection]
        if ignored and not problem:
            why = self._rejection or "run `mesos-py security apply`"
            problem = f"the edit of its {' and '.join(ignored)} file is not in effect: {why}"
        self._problem = problem
        digest = self.revision.digest or files.digest
        problem = "; ".join(filter(None, (self.guard.reload_error, problem)))
        self._status = sec.Status(version=self.revision.version, digest=digest, problem=problem)

    def _load(self) -> None:
        if self._cache is None or not self._cache.exists():
            return
        try:
            content = json.loads(self._cache.read_bytes())
            version = content[FORMAT_KEY]
        except (OSError, ValueError, TypeError, KeyError) as error:
            self._failure = f"{self._cache} cannot be read: {error!r}"
            return
        check_format(self._cache, version, FORMAT)
        try:
            seen = dict(content["files"])
            self._enforce(sec.Revision.FromString(base64.b64decode(content["revision"])))
        except (ValueError, TypeError, KeyError, DecodeError, InvalidValue) as error:
            self._failure = f"{self._cache} cannot be used: {error}"
        else:
            self._seen = seen
            if self.is_foreign:
                log.warning("ignoring the cached policy of another certificate authority")
                self._enforce(sec.Revision())

    def _save(self) -> None:
        if self._cache is None:
            return
        revision = base64.b64encode(self.revision.SerializeToString()).decode()
        content = {FORMAT_KEY: FORMAT, "revision": revision, "files": self._seen}
        try:
            write_durably(self._cache, json.dumps(content).encode(), private=True)
        except OSError as error:
            self._failure = f"{self._cache} cannot be written: {error.strerror}"
