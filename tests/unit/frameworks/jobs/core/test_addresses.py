"""Stable addresses: what the job scheduler and the master tell the agents."""

import random

import pytest

from frameworks.jobs.core.state import addresses
from frameworks.jobs.core.templates import inputs
from master.core import service_addresses
from mesos_py.security.authorization.grants import user_grants
from tests.kit.job_world.world import HTTP, World, service

pytestmark = pytest.mark.long

CLIENT = service("client", templates=[{"env": "WEB", "text": '{{ endpoint("web") }}'}])


class Forwarding(World):
    forwarding = "kernel"

    @property
    def agents(self):
        return list(self.hosts.values())

    def address(self, name="web", port="http"):
        return self.status(name)["addresses"][port]


def targets(host, address):
    ip, number = address.split(":")
    ports = host.services[ip].ports if ip in host.services else ()
    return {(i.host, i.port) for p in ports if p.number == int(number) for i in p.instances}


def serving(world, variable="PORT"):
    return {(p.host.name, int(p.env[variable])) for p in world.alive("web") if p.serving}


@pytest.fixture
def world():
    made = Forwarding()
    made.deploy(service(instances=2, **HTTP))
    return made


@pytest.mark.parametrize(
    "change",
    [
        lambda world: world.apply(service(command="v2 healthy_s=8", instances=2, **HTTP)),
        lambda world: world.apply(service(instances=2, **HTTP | {"ports": [{"name": "www"}]})),
        lambda world: world.drain(world.alive("web")[0].host, 900),
        World.fail_over,
    ],
    ids=["update", "renamed-port", "drain", "failover"],
)
def test_address_leads_only_to_serving_instances_and_the_client_keeps_running(world, change):
    world.deploy(CLIENT | {"require": {"hostname": world.add_host().name}})
    [client] = world.alive("client")
    assert client.rendered == [world.address()]

    change(world)
    for _ in range(400):
        world.run_for(0.2)
        assert len(found := targets(client.host, client.rendered[0])) >= 2
        assert found <= serving(world)

    assert world.launches("client") == [client]


def test_canary_is_one_target_among_the_instances(world):
    policy = {"canary": 1, "promote": "manual"}
    world.apply(service(command="v2", instances=2, update=policy, **HTTP))
    world.run_for(30)

    assert targets(world.agents[0], world.address()) == serving(world)
    assert len(serving(world)) == 3


def test_client_keeps_the_address_without_a_warning_while_the_service_is_stopped(world):
    world.deploy(CLIENT)

    world.post("web", "stop")
    world.run_for(60)

    assert targets(world.agents[0], world.address()) == set()
    assert (len(world.launches("client")), world.status("client").get("warning")) == (1, None)


def test_port_keeps_its_number_when_another_port_is_put_before_it(world):
    before = world.address()

    world.deploy(service(instances=2, ports=[{"name": "metrics"}, {"name": "http"}]))
    world.run_for(10)

    assert world.address() == before
    assert targets(world.agents[0], before) == serving(world, "PORT_http")


def test_client_follows_a_changed_service_port(world):
    world.deploy(CLIENT)

    world.apply(service(instances=2, **HTTP | {"ports": [{"name": "http", "service": 80}]}))
    world.run_for(5)

    assert world.launches("client")[-1].rendered == [world.address()]
    assert world.address().endswith(":80")


def test_address_of_a_deleted_service_is_not_given_to_the_next_job(world):
    before = world.address()
    world.delete("web")
    world.until(lambda: not world.names())

    world.deploy(service(**HTTP))

    assert [len(each.services) for each in world.agents] == [1, 1, 1]
    assert targets(world.agents[0], before) == set()


def test_jobs_whose_hashes_clash_keep_distinct_addresses_after_a_failover(monkeypatch):
    monkeypatch.setattr(addresses, "ip_for", lambda seed: f"248.0.0.1{seed[-1]}")
    world = Forwarding()
    for name in "abc":
        world.deploy(service(name, **HTTP))
    world.delete("a")
    world.run_for(30)

    world.fail_over()
    world.run_for(30)

    assert [world.address(name) for name in "bc"] == ["248.0.0.11:10001", "248.0.0.12:10002"]


def test_client_that_started_without_addresses_is_not_restarted_for_the_address(world, monkeypatch):
    with monkeypatch.context() as older:
        older.setattr(inputs, "ADDRESSES", "unknown")
        world.deploy(CLIENT)

    world.fail_over()
    world.run_for(120)

    [client] = world.launches("client")
    assert client.rendered[0] in {f"{host}:{port}" for host, port in serving(world)}


def test_instance_that_misses_its_first_probe_serves_within_a_second_of_being_up():
    world = Forwarding()
    world.apply(service(command="healthy_s=1.5", **HTTP))
    world.until(lambda: serving(world), every_s=0.1)

    world.run_for(1.1)

    assert targets(world.agents[0], world.address()) == serving(world)


def test_job_lists_its_own_instances_before_they_are_ready():
    world = Forwarding()
    peers = {"path": "n", "text": '{{ endpoints("web") | length }}', "on_change": "none"}
    world.apply(service(command="healthy_s=25", instances=3, templates=[peers], **HTTP))
    world.apply(service("other", templates=[peers]))

    world.run_for(10)

    assert [each.rendered for each in world.alive("web")] == [["3"]] * 3
    assert world.alive("other")[0].rendered == ["0"]


@pytest.mark.parametrize("seed", range(6))
def test_all_agents_agree_with_discovery_after_random_faults(seed, monkeypatch):
    # Half of the runs exceed the master's rate limit.
    monkeypatch.setattr(service_addresses, "_AGENTS_PER_S", 1 if seed % 2 else 10_000)
    world, chance = Forwarding(seed=seed), random.Random(seed)
    world.deploy(service(**HTTP))
    for _ in range(15):
        host = chance.choice(world.agents)
        world.apply(service(command=chance.choice("ab"), instances=chance.randint(1, 4), **HTTP))
        world.run_for(chance.uniform(0, 3))
        chance.choice([world.fail_over, world.shell.crash, host.partition, world.add_host])()
        world.run_for(chance.uniform(3, 20))
        host.heal()
    world.run_for(300)

    listed = {(each["host"], each["port"]) for each in world.endpoints()}
    assert listed == serving(world) != set()
    assert all(targets(each, world.address()) == listed for each in world.agents)


@pytest.mark.parametrize("is_apart", [False, True])
def test_drain_stops_a_database_only_after_its_client_has_moved(is_apart):
    world = Forwarding(hosts=0)
    drained = [world.add_host()]
    volume = {"id": "db", "path": "data", "size": "10MB"}
    world.deploy(service(volume=volume, cpus=4 if is_apart else 1, **HTTP))
    drained += [world.add_host()] if is_apart else []
    world.deploy(CLIENT)
    [database], [client], spare = world.alive("web"), world.alive("client"), world.add_host()
    world.run_for(5)

    for host in drained:
        world.drain(host, 900)
    world.until(lambda: all(map(world.is_drained, drained)), within_s=60)

    assert client.ended_s < database.signalled_s
    assert [each.host for each in world.alive("client")] == [spare]


@pytest.mark.parametrize("fields", [{}, {"volume": {"id": "v", "path": "v", "size": "1MB"}}])
def test_drain_of_a_client_does_not_wait_for_a_stopped_service(world, fields):
    world.deploy(CLIENT | fields)
    [client] = world.alive("client")
    world.post("web", "stop")

    world.drain(client.host, 900)

    world.until(lambda: world.is_drained(client.host), within_s=60)
    assert [each.rendered for each in world.alive("client")] == [client.rendered] * (not fields)


def test_rollback_of_a_failed_update_restores_the_automatic_port(world):
    before, ports = world.address(), [{"name": "http", "service": 80}]

    assert world.deploy(service(command="run_s=1 code=1", ports=ports)) == "rolled_back"

    assert world.address() == before


def test_service_port_that_a_job_uses_twice_gives_a_warning(world):
    reply = world.apply(service(ports=[{"name": each, "service": 80} for each in "ab"]))

    assert "service port 80 is used twice" in reply["warnings"][0]


def test_client_of_a_deleted_service_gets_a_warning(world):
    world.deploy(CLIENT)

    world.delete("web")
    world.run_for(10)

    assert "'web'" in world.status("client")["warning"]


def test_job_of_another_tenant_does_not_get_the_address():
    world = Forwarding()
    world.set_acls(**{each: user_grants(each, ["*"], [each]) for each in ("ann", "bob")})
    for world.principal, job in ("ann", service(**HTTP)), ("bob", CLIENT):
        world.apply(job | {"user": world.principal})

    world.run_for(30)

    assert (len(world.alive("web")), world.launches("client")) == (1, [])


def test_reloaded_template_that_fails_the_health_check_is_rolled_back_at_once():
    world, template = Forwarding(), {"path": "lb.cfg", "on_change": "HUP"}
    world.deploy(service(templates=[template | {"text": "good"}], **HTTP))
    [proxy] = world.alive("web")
    world.apply(service(templates=[template | {"text": "bad"}], **HTTP))
    world.until(lambda: proxy.rendered == ["bad"], every_s=0.01)

    proxy.sick = True
    world.run_for(35)

    assert world.status()["update"]["state"] == "rolled_back"
    assert [each.rendered for each in world.alive("web")] == [["good"]]
