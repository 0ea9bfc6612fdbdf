"""Recovery of RECONCILE and SHUTDOWN calls that may have been lost with a broken stream.

These calls have no acknowledgement. Launches and kills are tracked separately, in `tasks`.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

from mesos_py.model.task_states import TERMINAL
from mesos_py.scheduler import local_updates
from mesos_py.transport import rpc
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.types_pb2 import TaskStatus

Call = pb.Call

# After this long, a write has either arrived or the keepalive has failed.
ARRIVED_S: Final = 3.0 * rpc.KEEPALIVE_S
MAX_NOTED: Final = 1_000


class Written:
    """A log of the unconfirmed calls recently sent on the current stream."""

    def __init__(self) -> None:
        self._sent: deque[tuple[float, pb.Call, int]] = deque(maxlen=MAX_NOTED)
        # Ids of tasks with an outstanding reconciliation request.
        self._reconciling: set[str] = set()

    def note(self, call: pb.Call, size: int, now_s: float) -> None:
        if call.type in (Call.RECONCILE, Call.SHUTDOWN):
            self._sent.append((now_s, call, size))
            self._reconciling.update(task.task_id.value for task in call.reconcile.tasks)

    def heard(self, status: TaskStatus) -> None:
        """Stop retrying reconciliation of a task once it has a response or has ended.

        The master may have forgotten an ended task and would then wrongly report it as lost.
        """
        if self._reconciling and (
            status.reason == TaskStatus.REASON_RECONCILIATION or status.state in TERMINAL
        ):
            self._reconciling.discard(status.task_id.value)

    def lost(self, now_s: float, told: list[Any]) -> list[tuple[pb.Call, int]]:
        """Return the RECONCILE calls to resend after the stream broke.

        SHUTDOWN is not resent, because it could hit a new executor with the same id. A REFUSED
        event is appended to `told` instead.
        """
        to_resend: list[tuple[pb.Call, int]] = []
        for sent_s, call, size in self._sent:
            if now_s - sent_s > ARRIVED_S:
                continue
            if call.type == Call.RECONCILE:
                if not call.reconcile.tasks or self._prune_resolved(call):
                    to_resend.append((call, size))
            else:
                reason = "the connection to the master was lost; the call may not have arrived"
                told.append(
                    local_updates.refused(call.type, *local_updates.subject_of(call), reason)
                )
        self._sent.clear()
        self._reconciling.clear()
        return to_resend

    def _prune_resolved(self, call: pb.Call) -> bool:
        """Remove resolved tasks from a RECONCILE call. Return whether any tasks remain."""
        left = [task for task in call.reconcile.tasks if task.task_id.value in self._reconciling]
        del call.reconcile.tasks[:]
        call.reconcile.tasks.extend(left)
        return bool(left)


__all__ = ["ARRIVED_S", "Written"]
