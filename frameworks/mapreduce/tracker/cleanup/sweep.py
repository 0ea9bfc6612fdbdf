"""Shell command that deletes a job's files from the sandboxes of an exited worker.

It runs as a task on the same agent and relies only on the sandbox layout,
`frameworks/ID/executors/EXECUTOR/runs/CONTAINER`, so it also finds files that the worker never
reported. It deletes only that job's paths (see `worker.work_dir`) and follows no symlinks. If the
layout differs, it fails without deleting anything.
"""

from __future__ import annotations

from typing import Final

_SCRIPT: Final = """\
here=$(pwd -P)
case $here in
*/executors/"$1"/runs/*) ;;
*) echo "unexpected sandbox layout: $here" >&2; exit 1 ;;
esac
there=${here%/*/runs/*}/$2/runs
if [ ! -d "$there" ]; then exit 0; fi
cd -P "$there" || exit 1
if [ "$(pwd -P)" != "$there" ]; then echo "refusing to follow a symlink: $there" >&2; exit 1; fi
failed=0
for run in *; do
    if [ ! -d "$run" ] || [ -L "$run" ]; then continue; fi
    (
        cd -P "$run" || exit 1
        for path in "published/$3" "jobs/$3" "jobs/$3.lock" "work/$4"*; do
            if [ -L "${path%%/*}" ] || rm -rf -- "$path" 2>/dev/null; then continue; fi
            # A program may have removed its own permissions on these files.
            if [ ! -L "$path" ]; then chmod -R u+rwx -- "$path"; fi
            rm -rf -- "$path" || exit 1
        done
    ) || failed=1
done
exit $failed
"""


def command(task_id: str, worker_id: str, job_id: str) -> list[str]:
    """Return the argv for cleanup task `task_id`. The command exits with 0 if no files remain."""
    attempts = f"attempt_{job_id.removeprefix('job_')}_"
    return ["sh", "-c", _SCRIPT, "sweep", task_id, worker_id, job_id, attempts]
