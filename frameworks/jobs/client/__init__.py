"""The typed client for jobs and submissions.

```python
with JobClient() as client:
    print(client.run({"command": "hostname"}).state)
```
"""

from typing import TYPE_CHECKING, Any

from frameworks.jobs.client.cluster import Agent, ClusterCalls, Reservation, Role, TimeLimits
from frameworks.jobs.client.jobs import JobCalls
from frameworks.jobs.client.output import OutputCalls
from frameworks.jobs.client.sessions import SessionCalls
from frameworks.jobs.client.submission_types import (
    Dependency,
    Listing,
    Receipt,
    Record,
    Submission,
    Usage,
)
from mesos_py.base.lazy_exports import find_export
from mesos_py.model.run_states import RunState

if TYPE_CHECKING:
    from frameworks.jobs.client.job_types import Change, Endpoint, Job, Outcome, Run, Task, Update


class JobClient(JobCalls, OutputCalls, ClusterCalls, SessionCalls):
    """A client that follows the leading master. Not thread-safe; use it as a context manager.

    Calls raise the classes of `mesos_py.errors`, such as Unavailable if no leader answers in time.

    Args:
        master: The master's location, with the defaults of `OperatorClient`.
        identity: TLS settings and credentials. Defaults to `Identity.from_environment()`.
        timeout_s: Timeout for finding the leader, and for each reply beyond a long poll's wait.
        election_timeout_s: How long to repeat a request during a failover or a scheduler restart.
        deadline_s: The most time that one call takes, with all its retries and pages. A long poll
            gets 30 s more. It does not limit waiting for jobs, or the transfer of files and output.
    """


__all__ = [
    "Agent",
    "Change",
    "Dependency",
    "Endpoint",
    "Job",
    "JobClient",
    "Listing",
    "Outcome",
    "Receipt",
    "Record",
    "Reservation",
    "Role",
    "Run",
    "RunState",
    "Submission",
    "Task",
    "TimeLimits",
    "Update",
    "Usage",
]


def __getattr__(name: str) -> Any:
    # Creating these dataclasses takes several milliseconds, and no command needs them.
    return find_export(__name__, name, "job_types")
