"""The freezer controller, used on cgroup v1 to pause containers and kill them reliably."""

from __future__ import annotations

from agent.isolation.cgroups.controller import Controller


class Freezer(Controller):
    name = "freezer"
