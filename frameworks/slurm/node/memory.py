"""Detect that the kernel has killed a process of this job for lack of memory."""

import os

from frameworks.slurm.node import host

# The mount subdirectory and the file that hold the OOM kill counter, for cgroup v2 and v1.
_COUNTERS = (("", "memory.events"), ("/memory", "memory.oom_control"))


def _read(path: str) -> str:
    try:
        return os.fsdecode(host.read(path))
    except OSError:
        return ""


def oom_kills(container_id: str, root: str = "") -> int:
    """Return the number of OOM kills in this task's cgroup, or 0 without its own cgroup."""
    for line in _read(f"{root}/proc/self/cgroup").splitlines():
        # Use only a cgroup that is named after this container. Without isolation, the task is in
        # the agent's cgroup, which also counts other tasks' OOM kills.
        parent, own, _ = line.split(":", 2)[2].partition(f"/{container_id}")
        for mount, name in _COUNTERS if own else ():
            words = _read(f"{root}/sys/fs/cgroup{mount}{parent}{own}/{name}").split()
            if "oom_kill" in words:
                return int(words[words.index("oom_kill") + 1])
    return 0


def add_member(sandbox: str, node: str, kills: int) -> None:
    """Record on the first node how many OOM kills another node has had so far."""
    with open(f"{sandbox}/slurm_oom", "a", encoding="ascii") as file:
        file.write(f"{node}={kills}\n")


def of_members(sandbox: str) -> int:
    """Return the total of the latest counts from `add_member`."""
    counts = dict(line.split("=") for line in _read(f"{sandbox}/slurm_oom").split())
    return sum(map(int, counts.values()))
