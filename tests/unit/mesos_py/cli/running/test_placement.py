"""How `mesos-py run` packs instances, keeps a gang on one rack and avoids maintenance."""

from dataclasses import replace

import pytest

from mesos_py import InvalidValue, Resources
from mesos_py.allocation import Outlook
from mesos_py.cli.running.shared import offer_of
from mesos_py.v1 import types_pb2 as pb
from tests.kit.sdk.runs import FAILED, NOW_S, PREEMPTED, RUNNING, Run, due, node

GANGS = ["--gang", "--together"]
PORTS = ";ports:[1-9]"


def sized(**cpus):
    return [node(name, f"cpus:{count}{PORTS}") for name, count in cpus.items()]


def racked(**agents):
    """Build agents from (CPUs, rack) pairs. A rack may be text, a number or None."""
    found = []
    for name, (cpus, rack) in agents.items():
        found.append(agent := node(name, f"cpus:{cpus}{PORTS}"))
        if isinstance(rack, str):
            agent.info.attributes.add(name="rack", type=pb.Value.TEXT, text={"value": rack})
        elif rack is not None:
            agent.info.attributes.add(name="rack", type=pb.Value.SCALAR, scalar={"value": rack})
    return found


def chosen(path, arguments, *agents, surplus=False):
    """Return the sorted agents of a run that gets one batch of offers, or claims them."""
    run = Run(f"--scheduling {path} {arguments}", *agents)
    run.view = replace(run.view, gpu_surplus_only=surplus)
    return "".join(sorted(run.place() if path == "shared" else run.offer()))


@pytest.fixture(params=["offers", "shared"])
def path(request):
    return request.param


def test_instances_are_packed_unless_they_are_spread(path):
    agents = sized(a=8, b=2, c=4)

    assert chosen(path, "-n 3", *agents) == "bbc"
    assert chosen(path, "-n 3 --spread", *agents) == "abc"


def test_free_gpus_decide_the_best_fit_before_free_cpus(path):
    agents = node("a", "cpus:2;gpus:4"), node("b", "cpus:8;gpus:3")

    assert chosen(path, "--gpus 1", *agents) == "b"


def test_equal_agents_are_chosen_in_the_same_order_by_every_command(path):
    agents = sized(a=4, b=4)

    assert chosen(path, "", *agents) == chosen(path, "", *reversed(agents))


@pytest.mark.parametrize("spread", ["", "--spread"])
def test_gpu_surplus_gets_only_what_fits_nowhere_else(path, spread):
    gpu = node("a", "cpus:8;gpus:1")._replace(free=Resources.of(cpus=2))

    assert chosen(path, f"-n 4 {spread}", gpu, *sized(b=3), surplus=True) == "abbb"


def test_only_a_run_without_gpus_asks_for_the_gpu_surplus():
    assert Run("").settings.framework.uses_gpu_surplus
    assert not Run("--gpus 1").settings.framework.uses_gpu_surplus


@pytest.mark.parametrize("gang", GANGS)
@pytest.mark.parametrize(
    ("arguments", "expected"),
    [("-n 3", "ccc"), ("-n 10", "aaaaaaaabb"), ("-n 6 --spread", "aabbcc")],
)
def test_gang_uses_the_fewest_agents_with_the_best_fit(gang, arguments, expected):
    assert chosen("shared", f"{gang} {arguments}", *sized(a=8, b=2, c=4)) == expected


@pytest.mark.parametrize("gang", GANGS)
@pytest.mark.parametrize("option", ["--same", "--prefer-same"])
def test_gang_takes_the_tightest_rack_that_holds_it(gang, option):
    agents = racked(a=(8, "large"), b=(2, 7), c=(2, 7), d=(3, "small"), e=(4, None))
    run = Run(f"{gang} -n 4 {option} rack", *agents)

    [need] = run.placement.needs()
    assert (need.same, need.same_is_preferred) == ("rack", option == "--prefer-same")
    assert sorted(run.place()) == list("bbcc")


@pytest.mark.parametrize("gang", GANGS)
def test_gang_waits_for_one_rack_unless_it_only_prefers_that(gang):
    a, b = racked(a=(4, "x"), b=(2, "y"))
    a = a._replace(free=Resources.parse(f"cpus:2{PORTS}"))
    run = Run(f"{gang} -n 3 --same rack", a, b)

    assert run.place() == run.placement.too_large == ""
    assert "room for 2 with one 'rack'" in run.placement.wait_reason
    assert len(Run(f"{gang} -n 3 --prefer-same rack", a, b).place()) == 3


@pytest.mark.parametrize("gang", GANGS)
def test_gang_follows_its_booking_to_a_larger_rack(gang):
    run = Run(f"{gang} -n 2 --same rack", *racked(a=(2, "x"), b=(8, "y")))
    run.view = replace(run.view, outlook=Outlook({"true": {"b": 2}}))

    assert run.place() == "bb"


@pytest.mark.parametrize("gang", GANGS)
@pytest.mark.parametrize(
    ("attribute", "message"),
    [("rack", "room for 2 with one 'rack' when empty"), ("row", "has the attribute 'row'")],
)
def test_gang_that_no_value_can_hold_is_too_large(gang, attribute, message):
    run = Run(f"{gang} -n 3 --same {attribute}", *racked(a=(2, "x"), b=(2, "y")))

    assert run.place() == ""
    assert message in run.placement.too_large


def test_preferred_attribute_that_no_agent_has_causes_a_warning():
    run = Run("--gang -n 2 --prefer-same rakc")

    assert len(run.place()) == 2
    assert "--prefer-same: no agent" in run.placement.warning


def test_preempted_member_of_a_plain_gang_returns_to_the_rack_of_the_others():
    a, b = racked(a=(2, "x"), b=(4, "y"))
    run = Run("--gang -n 2 --same rack", a, b)
    assert run.start() == "aa"
    run.update(1, PREEMPTED)
    run.view = replace(run.view, agents={"a": a._replace(free=Resources.of(mem=1)), "b": b})

    assert run.place() == ""
    assert [list(need.avoid) for need in run.placement.needs()] == [[], ["b"]]
    run.view = replace(run.view, agents={"a": a, "b": b})
    assert run.place() == "a"


def test_member_that_cannot_rejoin_its_gang_names_the_inactive_agent_of_the_rack():
    a, b, c = racked(a=(1, "x"), b=(1, "x"), c=(1, "y"))
    run = Run("--gang -n 2 --same rack", a, b, c)
    assert run.start() == "ab"
    run.update(1, PREEMPTED)
    a, b = a._replace(free=Resources.of(mem=1)), b._replace(inactive="the agent is drained")
    run.view = replace(run.view, agents={"a": a, "b": b, "c": c})

    assert run.place() == ""
    expected = f"the gang stays on rack 'x', and cannot use {b.hostname} (the agent is drained)"
    assert run.placement.wait_reason == expected


def test_restarted_gang_leaves_the_rack_on_which_it_failed():
    run = Run("--together -n 2 --same rack --retry 1", *racked(a=(2, "x"), b=(4, "y")))
    assert run.start() == "aa"
    run.update(0, FAILED)
    run.job.release(run.update(1, FAILED).instance)

    assert run.start() == "bb"


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--same rack", "--same.*applies only to a gang"),
        ("-n 2 --prefer-same rack", "--prefer-same.*applies only to a gang"),
        ("--gang --same rack --prefer-same row", "cannot be combined with --same"),
        ("--gang --same=", "--same.*must not be empty"),
    ],
)
def test_invalid_topology_is_refused(arguments, message):
    with pytest.raises(InvalidValue, match=message):
        Run(arguments)


@pytest.mark.parametrize(
    ("limit", "window", "expected"),
    [
        ("--time-limit 9m", (600, 60), "a"),
        ("--time-limit 11m", (600, 60), ""),
        ("--time-limit 1s", (-10, None), ""),
        ("--time-limit 10h", (-100, 60), "a"),
        ("", (-10, None), "a"),
    ],
)
def test_agent_is_not_used_if_the_time_limit_reaches_into_its_maintenance(
    path, limit, window, expected
):
    assert chosen(path, limit, due(node("a"), *window)) == expected


@pytest.mark.parametrize("gang", GANGS)
def test_gang_waits_for_the_end_of_maintenance_and_says_so(gang):
    run = Run(f"{gang} -n 2 --time-limit 1h", due(node("a"), 600, 60))

    assert run.place() == run.placement.too_large == ""
    assert run.placement.recheck_s == 660
    assert run.job.maintenance.wait_reason(NOW_S).endswith("the maintenance of a")


def test_task_without_a_limit_prefers_agents_without_maintenance(path):
    small, large = sized(a=1, b=2)

    assert chosen(path, "-n 2", due(small, 600), large) == "bb"


def test_task_without_a_limit_causes_one_warning_for_each_maintenance():
    run = Run("-n 2", due(node("a"), 600))
    run.offer()
    members = [run.update(rank, RUNNING).instance for rank in range(2)]

    first, second = (run.job.maintenance.warning("a", m.maintenance, NOW_S) for m in members)

    assert ("a is due for maintenance in 10 min" in first, second) == (True, "")


def test_cutoff_of_a_timeout_does_not_keep_a_task_away_from_maintenance():
    run = Run("")
    run.job.cutoff_s = lambda: 3600.0
    agent = due(node("a"), 600)

    [answer] = run.job.on_offers([offer_of(agent, agent.free)])

    assert not answer.tasks[0].HasField("max_completion_time")
