"""Cell views and tasks for tests of shared-state schedulers."""

from mesos_py import AgentInfo, CellAgent, CellTask, CellView, Resources, command_task


def agent(
    name, free="cpus:4;mem:400", *, tasks=(), roles=("*",), inactive="", total="cpus:4;mem:400"
):
    """Build an agent. `tasks` lists the precedence of each of its one-CPU tasks."""
    held = tuple(
        CellTask("other", f"t{n}", "*", p, Resources.of(cpus=1)) for n, p in enumerate(tasks)
    )
    amounts = Resources.parse_reserved(total), Resources.parse_reserved(free)
    return CellAgent(
        name, AgentInfo(hostname=name), amounts[0], roles, inactive, None, amounts[1], 7, held
    )


def view(*agents, revision=1, max_claims=100):
    return CellView({each.id: each for each in agents}, "e", revision, max_claims, {"*": 10}, True)


def task(name, cpus=1):
    return command_task(name, name, None, "true", cpus=cpus)
