"""Selection and creation of the agent's cgroups in the mounted hierarchies.

On v1, the path is `MOUNT/ROOT/AGENT_ID` in each controller's hierarchy. On v2, it is under the
mount point or the agent's delegated cgroup. On hybrid hosts, each controller is used in the
hierarchy that has it.

On v2, a non-root cgroup cannot both have processes and enable controllers for its children. With
delegation, the agent therefore moves its cgroup's processes into a leaf. An agent that restarts
inside that leaf uses the leaf's parent.
"""

from __future__ import annotations

import errno
from dataclasses import dataclass
from typing import Final

from agent.isolation.cgroups.files import PROCS, CgroupError, Group
from agent.isolation.cgroups.options import Options, check_name
from mesos_py.errors import InvalidValue
from mesos_py.host.cgroup_mounts import Mount, choose_mounts, mounts_of, own_groups
from mesos_py.telemetry import logs

log = logs.get("agent.isolation.cgroups")

# v2 controller name -> v1 name.
V1_NAMES: Final = {
    "cpu": "cpu",
    "cpuacct": "cpuacct",
    "memory": "memory",
    "pids": "pids",
    "cpuset": "cpuset",
    "io": "blkio",
    "freezer": "freezer",
}
V2_CONTROLLERS: Final = ("cpu", "memory", "pids", "cpuset", "io")
REQUIRED: Final = ("cpu", "memory")
SUBTREE: Final = "cgroup.subtree_control"
# v2: the leaf that receives the delegated cgroup's own processes.
LEAF: Final = "mesos_py_agent"
# v1: the cpuset of all containers without exclusive cores.
SHARED: Final = "shared"
_MOVES: Final = 100
_TRIES: Final = 10
# The only controllers that a populated group can have enabled.
_THREADED: Final = ("cpu", "cpuset", "pids", "perf_event")


@dataclass(frozen=True)
class Hierarchy:
    """The agent's cgroups in one hierarchy.

    `top` is the existing parent. `chain` lists the cgroups below it, ending with the agent's.
    """

    version: int
    top: Group
    chain: tuple[Group, ...]

    @property
    def agent(self) -> Group:
        return self.chain[-1]


class Layout:
    """The hierarchy of each controller (by v2 name), and the one used to `kill` containers."""

    def __init__(self, places: dict[str, Hierarchy], kill: Hierarchy) -> None:
        self.hierarchies = places
        self.kill = kill
        self.distinct = list({each.agent: each for each in (*places.values(), kill)}.values())

    def make(self) -> None:
        """Create the agent's cgroup in every hierarchy."""
        for hierarchy in self.distinct:
            names = [n for n in V2_CONTROLLERS if self.hierarchies.get(n) == hierarchy]
            _make_chain(hierarchy, names)

    def restore_pruned(self) -> None:
        """Recreate the agent's empty v1 cgroups, which `systemctl daemon-reload` can remove."""
        for name in ("io", "devices"):
            if (hierarchy := self.hierarchies.get(name)) is not None and hierarchy.version == 1:
                _make_chain(hierarchy, [])

    def containers(self) -> set[str]:
        """Return the ids of all containers that have a cgroup under the agent's."""
        found = {name for hierarchy in self.distinct for name in hierarchy.agent.children()}
        return found - {SHARED}

    def remove(self) -> None:
        """Remove the agent's cgroups if they are empty."""
        for hierarchy in self.distinct:
            if hierarchy.version == 1:
                hierarchy.agent.child(SHARED).remove()
            for group in reversed(hierarchy.chain):
                # Other agents may share the parent.
                if not group.remove():
                    break


def find(
    options: Options,
    agent_id: str,
    mountinfo: str,
    own: str,
    *,
    privileged: bool,
    group: type[Group] = Group,
) -> Layout:
    """Choose the layout from /proc/self/{mountinfo,cgroup}. Raises InvalidValue, CgroupError."""
    check_name("agent_id", agent_id)
    groups = own_groups(own)
    mounted = choose_mounts(mounts_of(mountinfo), groups)
    places: dict[str, Hierarchy] = {}
    for name, v1_name in V1_NAMES.items():
        if v1_name in mounted:
            places[name] = _hierarchy(group(mounted[v1_name].point), options, agent_id, 1)
    unified = None
    if "" in mounted:
        top = _top(mounted[""], groups.get(""), options, group, privileged)
        unified = _hierarchy(top, options, agent_id, 2)
        available = (top.read_or_none("cgroup.controllers") or "").split()
        places.update(
            (name, unified) for name in V2_CONTROLLERS if name not in places and name in available
        )
    has_devices = any("=" in each for each in options.devices)
    if "devices" in mounted:
        devices = _hierarchy(group(mounted["devices"].point), options, agent_id, 1)
        # Use the devices hierarchy even without --devices if an earlier agent run left cgroups
        # there, because they must still be joined and removed.
        if has_devices or devices.agent.read_or_none(PROCS) is not None:
            places["devices"] = devices
    elif has_devices and unified is not None:
        places["devices"] = unified
    for name in (*REQUIRED, "devices") if has_devices else REQUIRED:
        if name not in places:
            where = f"v2 at {unified.top.path} lacks it" if unified else "no cgroup v2 is mounted"
            text = f"needs the {name} controller: no v1 hierarchy has it, and {where}"
            raise InvalidValue("isolation", "cgroups", text)
    kill = places.get("freezer") or unified or places["memory"]
    return Layout(places, kill)


def _hierarchy(top: Group, options: Options, agent_id: str, version: int) -> Hierarchy:
    parts = [*options.parts, agent_id]
    chain = [top.child(*parts[: length + 1]) for length in range(len(parts))]
    return Hierarchy(version, top, tuple(chain))


def _top(
    mount: Mount, own: str | None, options: Options, group: type[Group], privileged: bool
) -> Group:
    """Return the v2 cgroup under which the agent's cgroups are created."""
    top = group(mount.point)
    path = mount.group_of(own)
    if not path or options.root.startswith("/"):
        return top
    names = path.split("/")
    if names[-1] == LEAF:
        names.pop()
        return top.child(*names) if names else top
    current = top.child(*names)
    return current if current.delegated() or not privileged else top


def _make_chain(hierarchy: Hierarchy, controllers: list[str]) -> None:
    """Create the agent's cgroup and its parents, with `controllers` enabled on v2.

    Two races cause ENOENT. An exiting agent can remove a shared parent. And systemd disables a
    controller in the root cgroup if no unit needs it. The kernel forbids that once a child cgroup
    has enabled the controller too, so one complete pass is final.
    """
    for tries_left in reversed(range(_TRIES)):
        try:
            for group in hierarchy.chain:
                group.make()
            if hierarchy.version == 2:
                _enable_controllers(hierarchy, controllers)
            return
        except CgroupError as error:
            if not error.gone or not tries_left:
                raise


# --- Enabling v2 controllers ---------------------------------------------------------------------


def _enable_controllers(hierarchy: Hierarchy, controllers: list[str]) -> None:
    restore = _vacate(hierarchy.top) if controllers else []
    for name in restore:
        hierarchy.top.write(SUBTREE, f"+{name}")
    for group in (hierarchy.top, *hierarchy.chain):
        on = group.read(SUBTREE).split()
        for name in controllers:
            if name not in on:
                group.write(SUBTREE, f"+{name}")


def _vacate(group: Group) -> list[str]:
    """Move the group's processes into its leaf; return the controllers disabled to do so.

    Enabling a threaded controller in a populated group makes it a threaded domain, whose
    children cannot take processes. So processes move before any controller is enabled.
    """
    # The true root has no type, and may keep its processes.
    if group.read_or_none("cgroup.type") is None or not group.pids():
        return []
    enabled = [name for name in group.read(SUBTREE).split() if name in _THREADED]
    for name in enabled:
        group.write(SUBTREE, f"-{name}")
    _move_to_leaf(group)
    return enabled


def _move_to_leaf(group: Group) -> None:
    """Move all of a cgroup's processes into its leaf, including any that fork meanwhile."""
    leaf = group.child(LEAF)
    leaf.make()
    for _ in range(_MOVES):
        pids = group.pids()
        if not pids:
            break
        for pid in pids:
            try:
                leaf.write(PROCS, pid)
            except CgroupError as error:
                if error.number != errno.ESRCH:
                    raise
    log.info("moved processes to a leaf cgroup", group=leaf.path)
