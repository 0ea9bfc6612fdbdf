"""The data of the console's pages."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

from master.console import cache, paging
from master.console.pages import roles, task_details
from master.console.paging import Query
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1.history_pb2 import TaskDetails
from mesos_py.v1.operator_pb2 import Call
from mesos_py.v1.queue_pb2 import Queue
from mesos_py.v1.types_pb2 import TASK_RUNNING, Task
from tests.kit.master.calendar import book
from tests.kit.master.operators import machine, window


async def test_small_cluster_explains_every_waiting_framework_on_first_view(scene, monkeypatch):
    monkeypatch.setattr(cache, "CHEAP_S", -1)
    scene.world.agent()
    needs = {"requests": [{"resources": Resources.of(cpus=64).to_proto()}]}
    for name in "abc":
        scene.world.framework(name).call(type=sched.Call.REQUEST, request=needs)
    rows = (await scene.page("waiting"))["rows"]
    assert ["64 CPUs" in " ".join(row["waiting"]) for row in rows] == [True] * 3


async def test_agent_in_the_maintenance_schedule_can_be_drained_with_a_deadline(scene):
    agent = scene.world.agent("north")
    schedule = {"schedule": {"windows": [window(machine("north"))]}}
    await scene.ask(Call.UPDATE_MAINTENANCE_SCHEDULE, update_maintenance_schedule=schedule)
    request = {"agent_id": {"value": agent.id}, "deadline": {"seconds": 900}}
    await scene.ask(Call.DRAIN_AGENT, drain_agent=request)
    assert (await scene.page("agent", id=agent.id))["state"].startswith("drain")


async def test_disconnected_agent_is_listed_as_unhealthy(scene):
    scene.world.agent("north")
    scene.world.agent("south").disconnect()
    rows = (await scene.page("agents", state="unhealthy"))["rows"]
    assert [row["name"] for row in rows] == ["south"]


async def test_reservation_lists_its_allocated_part_and_its_users(scene):
    scene.world.agent(resources="cpus(db):2;mem:100")
    scene.world.framework("orders", role="db").start("t", text="cpus(db):1;mem:32")
    (row,) = (await scene.page("reservations"))["rows"]
    assert (row["role"], row["resources"], row["allocated"]) == ("db", "2 CPUs", "1 CPU")
    assert [each["name"] for each in row["frameworks"]] == ["orders"]


async def test_home_returns_one_page_of_hosts_and_work_but_counts_everything(scene):
    gpus = [{"agent_id": str(each // 8), "state": "free"} for each in range(8 * 33)]
    queue = Queue(gpus=gpus, entries=[{"run_state": "waiting"}] * 60)
    scene.service.queue.get = AsyncMock(return_value=SimpleNamespace(get_queue=queue))
    page = await scene.page("home", offset="32")
    assert [(each["id"], len(each["gpus"])) for each in page["hosts"]["rows"]] == [("32", 8)]
    assert (page["hosts"]["total"], page["gpu_states"]) == (33, {"free": 264})
    assert (len(page["waiting"]["rows"]), page["waiting"]["total"]) == (50, 60)


async def details_for(allowed):
    found = TaskDetails(
        command={"words": ["/bin/echo", "echo", "a b"]},
        usage={"seconds": [2, 6], "cpus": [1, 0.5], "mem_mb": [3, 4], "gpu_percent": [-1, 0]},
    )
    sandboxes = SimpleNamespace(
        task_details=AsyncMock(return_value=(Task(user="alice", launched_time=100), found))
    )
    operator = SimpleNamespace(sandboxes=sandboxes)
    view = SimpleNamespace(caller=SimpleNamespace(may=lambda *asked: asked == (allowed, "alice")))
    return await task_details.details(
        Query("", {"framework": "f", "task": "t"}, operator, view, None)
    )


async def test_view_executors_shows_only_the_quoted_command():
    page = await details_for(Action.VIEW_EXECUTORS)
    assert (page["command"]["text"], page["usage"]) == ("/bin/echo 'a b'", None)


async def test_view_containers_shows_only_the_usage_on_the_masters_clock():
    usage = {"time": [102, 106], "cpus": [1, 0.5], "mem": [3, 4], "cpu_seconds": 4}
    usage |= {"gpu": [None, 0], "gpu_mem": []}
    assert await details_for(Action.VIEW_CONTAINERS) == {"command": None, "usage": usage}


async def test_timeline_has_the_reservations_and_maintenance_of_its_period(scene):
    scene.world.agent("north")
    scene.world.agent("south")
    book(scene.world, "soon", hosts=["north"], in_s=3600)
    book(scene.world, "later", resources="cpus:1", count=2, hosts=["north"], in_s=2 * 86400)
    schedule = {"schedule": {"windows": [window("south", start_s=int(scene.world.clock.wall_s))]}}
    await scene.ask(Call.UPDATE_MAINTENANCE_SCHEDULE, update_maintenance_schedule=schedule)

    async def spans(**parameters):
        rows = (await scene.page("timeline", **parameters))["rows"]
        return {row["id"]: [(s["name"], s["resources"]) for s in row["spans"]] for row in rows}

    assert await spans(range="1d") == {"north": [("soon", None)], "south": [("", None)]}
    assert await spans(q="later") == {"north": [("soon", None), ("later", {"cpus": 2})]}
    rows = (await scene.page("advance-reservations"))["rows"]
    assert [(row["id"], row["hosts"]) for row in rows] == [
        ("soon", ["north"]),
        ("later", ["north"]),
    ]


async def test_paused_task_is_shown_as_paused_with_the_reason(scene):
    agent, framework = scene.world.agent(), scene.world.framework()
    framework.start("t")
    pause = {"paused": True, "left_seconds": 60, "total_seconds": 5, "message": "for short work"}
    agent.register([agent.task("t", framework, TASK_RUNNING, pause=pause)])
    page = await scene.page("task", framework=framework.id, id="t")
    assert (page["state"], page["paused_seconds"], page["resumes_in"]) == ("LENDING", 5, 60)
    assert page["note"] == "It runs more slowly while it lends its CPUs for short work."


async def test_long_role_list_omits_a_role_that_ended_after_the_page_was_selected(
    scene, monkeypatch
):
    monkeypatch.setattr(paging, "SMALL_LIST", 0)
    monkeypatch.setattr(cache, "MIN_AGE_S", float("inf"))
    scene.world.framework("bob", role="bob")
    ann = scene.world.framework("ann", role="ann")
    assert [row["name"] for row in (await scene.page("roles"))["rows"]] == ["ann", "bob"]

    ann.call(type=sched.Call.TEARDOWN)
    # The report on all roles is refreshed before the selection is.
    del scene.cache._entries["roles", scene.query().view.key]

    assert [row["name"] for row in (await roles.roles(scene.query("roles")))["rows"]] == ["bob"]
