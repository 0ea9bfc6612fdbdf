"""The Python environments of projects, which uv builds inside a task and as the task's user.

    WORK_DIR/venvs/venvs-UID/     one user's cache; flock()ed in shared mode by each set-up step
        KEY/                      the dependencies of one lock file, shared between tasks
        KEY.lock                  flock()ed while KEY is checked or built
        CONTAINER_ID -> KEY       keeps KEY in the cache while the container lives
        downloads/, python/       uv's package cache, and the interpreters that uv has downloaded
    SANDBOX/.venv/                the task's own environment: the project itself, and a link to KEY

`steps` runs in the agent. The other modules run in the task, and import only the standard library
and `mesos_py.model.project_files`.
"""

from typing import Final

DIRECTORY: Final = "venvs"
DOWNLOADS: Final = "downloads"
INTERPRETERS: Final = "python"
SHARED_LINK: Final = "mesos-py-shared"
# The set-up step's exit code if the environment does not fit on the disk. It is ENOSPC's number.
NO_ROOM_CODE: Final = 28
