"""The check of where tasks run: racks, GPU agents and owned hosts."""

from tests.kit.sharing.checks.base import Check


class PlacementsArePermitted(Check):
    """A task starts only on an agent that its job, the agent's GPUs and its owner allow."""

    def on_launch(self, task):
        state, work = self.state, task.work
        if work.job.same == "require":
            racks = {state.rack(each.host) for each in work.tasks}
            is_together = len(racks) == 1 and "" not in racks
            self.require("gang-has-one-rack", is_together, f"{work.tasks} are in {racks}")
        if state.agents[task.host][2] and not work.size[2]:
            is_open = state.may_use_surplus(work)
            self.require("gpu-agent-is-permitted", is_open, f"{task} needs no GPU")
        if task.host in state.owners:
            is_open = task.host in state.hosts(work)
            self.require("owned-host-is-respected", is_open, f"{task} is on a host of another role")
