"""The page of transaction conflicts."""

from types import SimpleNamespace

from master.api.operator.visibility import EVERYTHING
from master.console.cache import Cache
from master.console.pages import activity
from master.console.paging import Query
from tests.kit.master.core import World
from tests.kit.master.transactions import SharedFramework


async def test_rejected_transaction_is_listed_in_the_console_with_its_reason():
    world = World()
    agent, framework = world.agent("north"), SharedFramework(world)
    framework.commit(framework.claim("fits", agent, "cpus:3;mem:32"))
    result = framework.commit(framework.claim("late", agent, "cpus:3;mem:32"))
    operator = SimpleNamespace(cluster=world.cluster)
    page = await activity.conflicts(Query("conflicts", {}, operator, EVERYTHING, Cache()))
    (row,) = page["rows"]
    assert (row["id"], row["agent"]["name"], row["rejected"]) == (result.transaction_id, "north", 1)
    assert result.rejections[0].message in row["message"]
    assert (page["counts"]["committed"], page["counts"]["rejected"]) == (1, 1)
