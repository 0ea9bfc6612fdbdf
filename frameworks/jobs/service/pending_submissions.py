"""Hold back the reply to a submission until its image's tag has been resolved."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions import image_tags
from mesos_py.model.job_requests import PREFIX, json_response
from mesos_py.v1.jobs_pb2 import Input, Output

_SUBMIT: Final = ("POST", f"{PREFIX}/submissions")


class PendingSubmissions:
    """The replies that wait. `submissions.image_tags` limits how long they do."""

    def __init__(self, state: State) -> None:
        self._s = state
        self._replies: dict[int, dict[str, Any]] = {}

    def hold(self, forwarded: Input.Forwarded, result: object) -> bool:
        """Keep a request's result if it is a submission's reply. Return whether it was kept.

        `finished` yields the reply in the same round if there is nothing to wait for.
        """
        request = forwarded.request
        if (request.method, request.path) != _SUBMIT or not isinstance(result, dict):
            return False
        if "number" not in result:  # A dry run submits nothing.
            return False
        self._replies[forwarded.id] = result
        return True

    def finished(self) -> Iterator[Output.Reply]:
        """Remove and yield the replies that are complete."""
        for request_id, reply in list(self._replies.items()):
            job = self._s.jobs.get(reply["job"])
            # No search makes progress while a registry restore suspends the scheduler.
            if job is not None and image_tags.is_resolving(job) and not self._s.rewind.hold:
                continue
            del self._replies[request_id]
            if text := image_tags.warning(job):
                reply["warnings"] = [*reply["warnings"], text]
            yield Output.Reply(ids=[request_id], response=json_response(reply))
