"""What agents, the job scheduler and clients share about the results of tasks."""

from __future__ import annotations

from typing import Final

# The path in the jobs API at which an agent reports results that it has removed early, and the
# number of tasks in one report.
REMOVED_PATH: Final = "/results:removed"
MAX_REMOVED: Final = 1000
# The path at which the master reports a sandbox that `mesos-py rm` has deleted.
DELETED_PATH: Final = "/results:deleted"
