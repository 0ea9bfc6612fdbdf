"""Bounded lists of completed tasks, with a greedy and a modest user."""

from types import SimpleNamespace

from agent.core.state.history import CompletedExecutors
from agent.core.state.records import History, SandboxLocation

USERS = ["bob", *["alice"] * 9]


def test_array_does_not_displace_the_sandbox_location_of_another_user():
    history = History(3)
    for number, user in enumerate(USERS):
        history.add(("F", str(number)), SandboxLocation((), True, True, user=user))
    assert [n for n in range(10) if history.get(("F", str(n)))] == [0, 8, 9]


def test_array_does_not_displace_the_completed_executor_of_another_user():
    past = CompletedExecutors(3)
    for number, user in enumerate(USERS):
        past.add(SimpleNamespace(container_id=str(number), user=user, completed=[None]))
    assert [each.container_id for each in past] == ["0", "8", "9"]
