"""Offers from a real master and agents: creation, responses, rescinding and filters."""

from collections.abc import Iterator

import pytest

from mesos_py.model.task_states import TASK_FINISHED, TASK_KILLED, TASK_RUNNING
from mesos_py.resources import Resources
from mesos_py.v1.scheduler_pb2 import AttributeConstraint, OfferConstraints
from mesos_py.v1.types_pb2 import Offer, OfferID
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework, offer_resources
from tests.kit.master.raw_peers import RawScheduler
from tests.kit.waiting import until

Predicate = AttributeConstraint.Predicate
RoleConstraints = OfferConstraints.RoleConstraints
SIZE = "cpus:2;mem:1024;ports:[21300-21301]"
HOUR = 3600.0


@pytest.fixture(scope="module")
def running(tmp_path_factory) -> Iterator[Cluster]:
    with Cluster(tmp_path_factory.mktemp("offers"), offer_timeout="0s") as cluster:
        for name, attributes in (("a", "rack:r1;disk:{ssd,hdd}"), ("b", "rack:r2;level:7")):
            cluster.start_agent(name, SIZE + ";disk:0", attributes=attributes)
        cluster.operator.version()
        yield cluster


@pytest.fixture
def cluster(running) -> Iterator[Cluster]:
    with running.undisturbed():
        yield running


@pytest.fixture
def framework(cluster) -> Iterator[Framework]:
    with Framework(cluster.address) as framework:
        yield framework


@pytest.fixture
def other(cluster, framework) -> Iterator[Framework]:
    """Yield a second framework, with offers suppressed at first."""
    other = Framework(cluster.address, "other")
    other.driver.set_needs_offers(False)
    with other:
        yield other


def both(framework: Framework) -> list[Offer]:
    """Return one offer from each agent."""
    return [framework.offer("a"), framework.offer("b")]


# --- what an offer is -------------------------------------------------------------


def test_each_agent_is_offered_whole_with_its_host_and_attributes(cluster, framework):
    for offer in both(framework):
        assert offer.agent_id.value == cluster.agent_id(offer.hostname)
        assert offer.framework_id.value == framework.id
        assert offer_resources(offer).scalar("cpus") == 2
        assert offer_resources(offer).scalar("mem") == 1024
    attributes = {a.name: a for a in framework.all("offers")[0][0].attributes}
    assert set(attributes) in ({"rack", "disk"}, {"rack", "level"})


def test_outstanding_offers_are_listed_under_their_framework_and_agent(cluster, framework):
    both(framework)
    (listed,) = cluster.operator.frameworks().frameworks
    assert {offer.hostname for offer in listed.offers} == {"a", "b"}
    for row in cluster.operator.agents():
        offered = Resources.from_proto("offered", row.offered_resources)
        assert offered == Resources.from_proto("total", row.total_resources)
        assert not row.allocated_resources


def test_resources_are_offered_to_one_framework_at_a_time(framework, other):
    both(framework)
    other.driver.set_needs_offers(True)
    framework.driver.decline_offers(framework.all("offers")[0][0], filters=HOUR)
    other.offer()
    assert len(other.all("offers")) == 1


def test_two_roles_receive_resources_in_proportion_to_their_weights(tmp_path):
    """Allocate one agent's eight cpus one by one: six to two for weights 3 and 1."""
    with Cluster(tmp_path, weights="prod=3,dev=1") as cluster:
        with (
            Framework(cluster.address, "p", roles=["prod"]) as prod,
            Framework(cluster.address, "d", roles=["dev"]) as dev,
        ):
            frameworks = {"prod": prod, "dev": dev}
            count = dict.fromkeys(frameworks, 0)
            cluster.start_agent("a", "cpus:8;mem:1024;disk:0")
            while sum(count.values()) < 8:
                role = _offered_role(frameworks)
                frameworks[role].run("exec sleep 600", cpus=1)
                count[role] += 1
            assert count == {"prod": 6, "dev": 2}


def _offered_role(frameworks: dict[str, Framework]) -> str:
    """Wait until one of the frameworks has an offer and return its role."""
    found: list[str] = []

    def look() -> list[str]:
        found[:] = [role for role, framework in frameworks.items() if framework.live_offers()]
        return found

    until(look)
    return found[0]


# --- declining ----------------------------------------------------------------------


def test_declined_resources_are_offered_to_another_framework(framework, other):
    offers = both(framework)
    other.driver.set_needs_offers(True)
    framework.driver.decline_offers(offers, filters=HOUR)
    assert {offer_resources(offer) for offer in both(other)} == {
        offer_resources(offer) for offer in offers
    }


def test_declined_resources_are_reoffered_after_the_filter_expires(framework):
    offer = framework.offer("a")
    framework.driver.decline_offers(offer, filters=0.5)
    again = framework.offer("a")
    assert again.id != offer.id


def test_decline_with_a_zero_filter_reoffers_immediately(framework):
    for _ in range(20):
        framework.driver.decline_offers(framework.offer("a"), filters=0)
    framework.offer("a")


def test_filtered_agent_is_reoffered_when_more_resources_become_free(framework):
    task_id = framework.launch("exec sleep 600", host="a", cpus=1)
    framework.status(task_id, TASK_RUNNING)
    framework.driver.decline_offers(framework.offer("a"), filters=HOUR)
    framework.driver.kill_task(task_id, grace_s=0)
    assert offer_resources(framework.offer("a")).scalar("cpus") == 2


def test_revive_always_clears_decline_filters(framework):
    """Check that no wake-up is lost, even when the decline is still in flight."""
    for _ in range(50):
        framework.driver.decline_offers(both(framework), filters=HOUR)
        framework.driver.set_needs_offers(True)
    both(framework)


def test_declining_a_stale_or_unknown_offer_is_ignored(cluster, framework):
    """Bypass the driver, which tracks the valid offers."""
    framework.driver.decline_offers(both(framework), filters=HOUR)
    with RawScheduler(cluster.address) as raw:
        raw.subscribe()
        offer = raw.offer()
        for ids in ([offer.id], [offer.id], [OfferID(value="no-such-offer")]):
            raw.call(raw.Call.DECLINE, decline=raw.Call.Decline(offer_ids=ids))
        # Calls are handled in order.
        raw.call(raw.Call.REVIVE)
        raw.offer(lambda again: again.hostname == offer.hostname and again.id != offer.id)
        assert not [event for event in raw.events() if event.type == raw.Event.REFUSED]
        raw.teardown()


# --- wanting ------------------------------------------------------------------------


def test_suppressed_framework_gets_no_offers_until_it_revives(framework, other):
    first, _ = both(framework)
    framework.driver.set_needs_offers(False)
    framework.driver.decline_offers(first, filters=0)
    other.driver.set_needs_offers(True)
    before = len(framework.all("offers"))
    for _ in range(10):
        other.driver.decline_offers(other.offer("a"), filters=0)
    assert len(framework.all("offers")) == before
    other.suppress()
    framework.driver.set_needs_offers(True)
    framework.offer("a")


def test_outstanding_offer_stays_valid_after_suppress(framework):
    offer = framework.offer()
    framework.driver.set_needs_offers(False)
    task = framework.task("true", offer)
    framework.driver.launch_tasks(offer, task)
    framework.status(task.task_id.value, TASK_FINISHED)


@pytest.mark.parametrize("host", ["a", "b"])
def test_host_filter_limits_offers_to_the_listed_hosts(framework, host):
    offers = both(framework)
    framework.driver.set_filters(hosts=[host])
    framework.driver.decline_offers(offers, filters=0)
    for _ in range(5):
        offer = framework.offer()
        assert offer.hostname == host
        framework.driver.decline_offers(offer, filters=0)


def test_min_free_filter_withholds_offers_until_enough_resources_are_free(framework):
    """Check that an agent below the minimum is offered only once more is freed."""
    task_id = framework.launch("exec sleep 600", host="a", cpus=1)
    framework.status(task_id, TASK_RUNNING)
    offers = both(framework)
    framework.driver.set_filters(min_free=Resources.of(cpus=2))
    framework.driver.decline_offers(offers, filters=0)
    for _ in range(5):
        offer = framework.offer()
        assert offer.hostname == "b"
        framework.driver.decline_offers(offer, filters=0)
    framework.driver.kill_task(task_id, grace_s=0)
    assert offer_resources(framework.offer("a")).scalar("cpus") == 2


@pytest.mark.parametrize(
    ("attribute", "predicate", "hosts"),
    [
        ("rack", Predicate(text_equals=Predicate.TextEquals(value="r1")), {"a"}),
        ("rack", Predicate(text_not_equals=Predicate.TextNotEquals(value="r1")), {"b"}),
        ("rack", Predicate(text_matches=Predicate.TextMatches(regex="r[12]")), {"a", "b"}),
        ("level", Predicate(exists=Predicate.Exists()), {"b"}),
        ("level", Predicate(not_exists=Predicate.NotExists()), {"a"}),
    ],
)
def test_attribute_constraints_limit_offers_to_matching_agents(
    framework, attribute, predicate, hosts
):
    constraint = AttributeConstraint(predicate=predicate)
    constraint.selector.attribute_name = attribute
    rule = RoleConstraints(groups=[RoleConstraints.Group(attribute_constraints=[constraint])])
    framework.driver.decline_offers(both(framework), filters=HOUR)
    framework.driver.set_filters(constraints=rule)
    framework.driver.set_needs_offers(True)
    assert {framework.offer(host).hostname for host in hosts} == hosts
    assert {offer.hostname for offer in framework.live_offers()} <= hosts


def test_clearing_filters_restores_offers_from_all_agents(framework):
    offers = both(framework)
    framework.driver.set_filters(hosts=["nowhere"])
    framework.driver.decline_offers(offers, filters=0)
    framework.driver.set_filters()
    both(framework)


# --- accepting ----------------------------------------------------------------------


def test_task_can_launch_on_the_combined_resources_of_two_offers_from_one_agent(framework):
    """Launch a task that fits in neither offer alone."""
    task_id = framework.launch("exec sleep 600", host="a", cpus=1, mem=512)
    framework.status(task_id, TASK_RUNNING)
    first = framework.offer("a")
    framework.driver.kill_task(task_id, grace_s=0)
    framework.status(task_id, TASK_KILLED)
    second = framework.offer("a")
    assert offer_resources(first) == Resources.parse("cpus:1;mem:512;ports:[21300-21301]")
    assert offer_resources(second) == Resources.parse("cpus:1;mem:512")
    task = framework.task("exec sleep 600", first, cpus=1.5, mem=1000)
    framework.driver.launch_tasks([first, second], task, filters=0)
    framework.status(task.task_id.value, TASK_RUNNING)
    assert offer_resources(framework.offer("a")) == Resources.parse(
        "cpus:0.5;mem:24;ports:[21300-21301]"
    )


def test_unused_resources_of_an_accept_are_reoffered_unless_filtered(framework, other):
    framework.launch("exec sleep 600", host="a", cpus=0.5)
    assert offer_resources(framework.offer("a")).scalar("cpus") == 1.5
    offer = framework.offer("b")
    other.driver.set_needs_offers(True)
    framework.driver.launch_tasks(offer, framework.task("exec sleep 600", offer), filters=HOUR)
    assert offer_resources(other.offer("b")).scalar("cpus") == 1.9


def test_resources_of_a_killed_task_go_to_a_waiting_framework(framework, other):
    task_id = framework.launch("exec sleep 600", host="a", cpus=2, mem=1024)
    framework.status(task_id, TASK_RUNNING)
    framework.driver.set_needs_offers(False)
    other.driver.set_needs_offers(True)
    framework.driver.kill_task(task_id, grace_s=0)
    assert offer_resources(other.offer("a")) == Resources.parse(SIZE)


# --- withdrawn ------------------------------------------------------------------------


def test_offers_are_rescinded_when_their_agent_stops(cluster, framework):
    guest = cluster.start_agent("guest", "cpus:1;mem:64;disk:0")
    offer = framework.offer("guest")
    assert guest.stop() == 0
    assert framework.wait_for("rescinded") == offer.id.value
    cluster.agents.remove(guest)


def test_offers_of_a_removed_framework_go_to_other_frameworks(cluster, framework, other):
    both(framework)
    other.driver.set_needs_offers(True)
    framework.end()
    both(other)


def test_offers_are_rescinded_when_the_framework_leaves_their_role(cluster):
    with Framework(cluster.address, roles=["one", "two"]) as framework:
        offers = both(framework)
        roles = {offer.allocation_info.role for offer in offers}
        assert roles <= {"one", "two"}
        info = framework.info
        info.ClearField("roles")
        info.roles.append("three")
        framework.driver.update_framework(info)
        framework.wait_for("rescinded", count=2)
        assert {offer.allocation_info.role for offer in both(framework)} == {"three"}
