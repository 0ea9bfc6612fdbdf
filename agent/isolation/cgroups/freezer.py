"""The freezer controller, used on cgroup v1 to kill containers reliably."""

from __future__ import annotations

from agent.isolation.cgroups.controller import Controller


class Freezer(Controller):
    name = "freezer"
