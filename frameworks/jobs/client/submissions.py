"""The client's calls for submissions. All raise MesosPyError."""

from __future__ import annotations

import base64
import os
import pwd
from collections.abc import Iterable, Mapping
from dataclasses import asdict
from typing import Any

from frameworks.jobs.client.connection import Connection
from frameworks.jobs.client.submission_types import Dependency, Listing, Receipt, Record, Submission
from mesos_py.errors import NotFound


class SubmissionCalls(Connection):
    """The part of `JobClient` that concerns submissions."""

    def submit(
        self,
        job: Mapping[str, Any],
        *,
        after: Iterable[Dependency | int] = (),
        secret_env: Mapping[str, str] | None = None,
        secret_files: Mapping[str, bytes] | None = None,
        details: Mapping[str, str] | None = None,
        credential: bool = False,
    ) -> Receipt:
        """Queue a one-off job, given as the fields of a job file."""
        job = dict(job)
        if secret_env:
            job["secret_env"] = list(secret_env)
        if secret_files:
            job["secret_files"] = {path: path for path in secret_files}
        files = {k: base64.b64encode(data).decode() for k, data in (secret_files or {}).items()}
        own = self.identity.defaults
        body = {
            "job": job,
            "secrets": {"env": dict(secret_env or {}), "files": files},
            "defaults": {"role": own.role, "user": own.user or pwd.getpwuid(os.geteuid()).pw_name},
            "after": [asdict(Dependency(e) if isinstance(e, int) else e) for e in after],
            "details": dict(details or {}),
            "credential": credential,
        }
        reply = self.request("POST", "/submissions", body=body)
        return Receipt(reply["number"], reply["job"], reply["warnings"])

    def submissions(
        self,
        numbers: Iterable[int] | None = None,
        *,
        name: str | None = None,
        owner: str | None = None,
        user: str | None = None,
        role: str | None = None,
        active: bool | None = None,
        since: float | None = None,
        until: float | None = None,
        records: bool = True,
        changed_from: str | None = None,
    ) -> Listing:
        """List submissions. With a revision in `changed_from`, wait up to 30 s for a change."""
        given = {"name": name, "owner": owner, "user": user, "role": role, "active": active}
        given |= {"records": records, "after": changed_from}
        query = {
            key: str(value).lower() if isinstance(value, bool) else str(value)
            for key, value in {**given, "since": since, "until": until}.items()
            if value is not None
        }
        if numbers is not None:
            query["number"] = ",".join(map(str, numbers))
        found: dict[int, Submission] = {}
        first = page = self.request("GET", "/submissions", query)
        query.pop("after", None)
        while True:
            for row in page["submissions"]:
                own = [Record(**each) for each in row.pop("records", ())]
                row["after"] = [Dependency(**each) for each in row.get("after", ())]
                found.setdefault(row["number"], Submission(**row)).records.extend(own)
            if page["next"] is None:
                return Listing(list(found.values()), first["revision"], first["time"])
            page = self.request("GET", "/submissions", query | {"from": str(page["next"])})

    def submission(self, number: int) -> Submission:
        """Return the submission that has this number, or whose index has."""
        if not (found := self.submissions([number]).submissions):
            raise NotFound("submission", str(number))
        return found[0]

    def wait(self, number: int) -> Submission:
        """Return a submission once it has ended."""
        listing = self.submissions([number], records=False)
        while listing.submissions and listing.submissions[0].end_time is None:
            listing = self.submissions([number], records=False, changed_from=listing.revision)
        return self.submission(number)

    def cancel(
        self, number: int, indices: Iterable[int] | None = None, *, grace_s: float | None = None
    ) -> int:
        """Cancel a submission or some indices, and return how many indices had not ended."""
        return self._act(number, "cancel", indices, grace=grace_s)

    def requeue(
        self, number: int, indices: Iterable[int] | None = None, *, failed: bool = False
    ) -> int:
        """Run indices again, with `failed` only the unsuccessful ones, and return their count."""
        return self._act(number, "requeue", indices, failed=failed)

    def signal(self, number: int, signal: str | int, indices: Iterable[int] | None = None) -> int:
        """Signal the running indices, and return their count."""
        return self._act(number, "signal", indices, signal=signal)

    def note(self, number: int, message: str, indices: Iterable[int] | None = None) -> int:
        """Set the message that running indices get if they fail, and return their count."""
        return self._act(number, "note", indices, message=message)

    def _act(self, number: int, action: str, indices: Iterable[int] | None, **body: object) -> int:
        if indices is not None:
            body["indices"] = ",".join(map(str, indices))
        return int(self.request("POST", f"/submissions/{number}:{action}", body=body)["count"])
