"""The variable with which a task opens its loopback servers to other accounts."""

from typing import Final

# With the value 1, the agent treats a process's servers like those outside the tasks.
VARIABLE: Final = "MESOS_PY_OPEN_LOOPBACK"
