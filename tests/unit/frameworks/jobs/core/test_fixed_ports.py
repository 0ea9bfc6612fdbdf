"""Fixed ports outside the agents' default range."""

import pytest

from mesos_py.resources import Resources
from tests.kit.job_world.world import HTTP, World, service


def front(**port):
    return service(user="ann", ports=[{"name": "https", "host": 443, **port}])


@pytest.mark.parametrize("dry_run", [False, True])
def test_apply_names_both_of_the_operators_steps_for_port_443(dry_run):
    offer, listen = World().apply(front(), dry_run=dry_run)["warnings"]
    assert "--set 'agent.resources=ports:[443-443,31000-" in offer
    assert "ip_unprivileged_port_start=443" in listen


def test_offered_and_forwarded_port_causes_no_warning():
    world = World()
    world.add_host(ports="443-443")
    assert world.apply(front(container=8443), dry_run=True)["warnings"] == []


def test_dynamic_ports_are_not_privileged_while_others_are_free():
    world = World(hosts=0)
    world.add_host(ports="1-1023,31000-31009")
    world.deploy(service(instances=3, **HTTP))
    assert min(each["port"] for each in world.endpoints()) >= 31000

    offer = Resources.of(ports=[(443, 443), (31000, 31000)])
    assert (offer.pick("ports", 1), offer.pick("ports", 2)) == ((31000,), (443, 31000))
