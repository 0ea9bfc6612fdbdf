"""Test the volumes that jobs declare."""

import pytest

from mesos_py.builders.volumes import destroy_volume, volumes_in
from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound, Unavailable
from mesos_py.security.authorization import grants
from tests.kit.job_world.world import World, batch, service, system

pytestmark = pytest.mark.long


def volume(size="100MB", **fields):
    return {"id": "db-{index}", "path": "data", "size": size, **fields}


def db(size="100MB", name="db", **fields):
    return service(name, volume=volume(size), **fields)


def copies(world):
    """Return the host, ID and size of each volume on the agents that the master knows."""
    agents = world.core.cluster.agents
    return sorted(
        (host.name, volume_id, each.plain.scalar("disk"))
        for host in world.hosts.values()
        if host.id in agents
        for volume_id, each in volumes_in(agents[host.id].total).items()
    )


def deployed(**fields):
    world = World()
    assert world.deploy(db(**fields)) == "complete"
    return world, world.alive()[0].host


def destroy(world, host):
    found = volumes_in(world.core.cluster.agents[host.id].total)["db-0"]
    world.core.operate(host.id, destroy_volume(found), world.now())
    world._deliver()
    world.run_for(2)


def delete(world):
    reply = world.delete("db")
    world.until(lambda: not world.names())
    return reply


def forget(world):
    return world.request("POST", "/volumes:forget", {"id": "db-0"})


def tenant(name, *roles):
    return {**grants.user_grants(name, roles, [name]), **grants.volume_grants(name, roles)}


def test_service_creates_one_volume_per_instance_in_the_default_role():
    world, _ = deployed(instances=3, disk=50)
    assert copies(world) == sorted((p.host.name, f"db-{p.index}", 100) for p in world.alive())
    assert world.placement() == ["h0", "h1", "h2"]
    assert world.status("db")["role"] == "volumes"
    assert not world.apply(world.definition("db"))["changed"]


@pytest.mark.parametrize("gang", [False, True])
def test_scheduled_job_reuses_its_volumes(gang):
    world = World()
    world.apply(batch(volume=volume(), instances=2, gang=gang, schedule={"every": "60s"}))
    world.run_for(200)
    assert [run["state"] for run in world.runs()] == ["succeeded"] * 3
    assert [each[1] for each in copies(world)] == ["db-0", "db-1"]


def test_volume_uses_statically_reserved_disk():
    world = World(0)
    world.add_host(extra="disk(shop):5000")
    assert world.deploy(db("2GB", role="shop")) == "complete"
    assert "unreserve" not in delete(world)["warnings"][0]


def test_deleted_job_waits_for_its_volume_when_applied_while_the_agent_is_down():
    world, host = deployed()
    [warning] = delete(world)["warnings"]
    assert f"`mesos-py volume destroy {host.name} db-0 --role volumes`" in warning
    host.partition()
    world.fail_over()
    world.apply(db())
    world.run_for(200)
    assert f"volume 'db-0' is on {host.name}, which is unreachable" in world.wait_reason("db")
    host.heal()
    world.until(world.alive)
    assert copies(world) == [(host.name, "db-0", 100)]


def test_volume_made_by_hand_is_not_created_again_while_its_agent_is_down():
    world = World()
    world.create_volume(host := world.hosts["h1"], "shop", "db-0")
    world.deploy(service("db", role="shop", volume="db-0"))
    delete(world)
    host.partition()
    world.run_for(60)
    world.apply(db(role="shop"))
    world.run_for(60)
    host.heal()
    world.until(world.alive)
    assert copies(world) == [("h1", "db-0", 100)]


@pytest.mark.parametrize("effect", range(16))
def test_crash_and_partition_at_any_effect_leave_one_copy(effect):
    world = World()
    world.shell.crash_at = world.shell.effects + effect
    world.apply(db())
    world.run_for(0.5)
    away = [world.hosts[each[0]] for each in copies(world)]
    for host in away:
        host.partition()
    world.fail_over()
    world.run_for(100)
    for host in away:
        host.heal()
    world.until(lambda: world.status("db")["ready"])
    assert len(copies(world)) == 1


def test_jobs_that_declare_the_same_id_take_turns():
    world = World()
    for name in ("a", "b"):
        world.apply(batch(name, volume=volume(), user=name))
    world.run_for(2)
    assert "is in use by job" in world.wait_reason("a") + world.wait_reason("b")
    assert [world.finish_run(name)["state"] for name in "ab"] == ["succeeded"] * 2
    assert len(copies(world)) == 1


def test_role_change_is_refused_unless_the_new_role_can_use_the_volume():
    world, host = deployed(role="shop")
    assert world.deploy(db(role="shop/eu")) == "complete"
    delete(world)
    with pytest.raises(InvalidValue, match='set role = "shop"'):
        world.apply(db(role="other"))
    assert copies(world) == [(host.name, "db-0", 100)]


def test_volume_of_a_gone_agent_is_replaced_only_once_forgotten():
    world, host = deployed()
    with pytest.raises(Conflict, match="in use by job 'db'"):
        forget(world)
    world.mark_gone(host)
    world.run_for(100)
    assert "`mesos-py job forget-volume db-0 --role volumes`" in world.wait_reason("db")
    assert not world.alive()
    forget(world)
    world.until(world.alive)


def test_destroyed_volume_is_created_again_only_for_a_new_job():
    world, host = deployed()
    world.post("db", "stop")
    world.run_for(20)
    destroy(world, host)
    world.post("db", "start")
    world.run_for(30)
    assert f"no longer exists on {host.name}" in world.wait_reason("db")
    delete(world)
    assert world.deploy(db()) == "complete"


def test_agent_that_cannot_create_the_volume_fails_the_update(monkeypatch):
    def create(_, volumes):
        if volumes:
            raise Unavailable("the disk is read-only")

    monkeypatch.setattr("tests.kit.job_world.hosts._Volumes.create", create)
    world = World(checked=False)
    assert world.deploy(db()) == "failed"
    assert "creation of volume 'db-0'" in world.status("db")["update"]["message"]
    monkeypatch.undo()
    world.until(world.alive)
    assert len(copies(world)) == 1


def test_larger_size_grows_the_volume_and_smaller_size_warns():
    world, host = deployed()
    assert world.apply(db("1000MB"), dry_run=True)["unplaced"] == 0
    assert world.deploy(db("1000MB")) == "complete"
    assert "keeps its 1000 MB" in world.apply(db())["warnings"][0]
    assert world.finish_update("db") == "complete"
    assert copies(world) == [(host.name, "db-0", 1000)]


def test_size_that_does_not_fit_rolls_the_update_back():
    world, host = deployed()
    assert "GB disk" in world.apply(db("2GB"), dry_run=True)["unplaced_reason"]
    assert world.deploy(db("2GB", update={"deadline": "30s"})) == "rolled_back"
    assert copies(world) == [(host.name, "db-0", 100)]


def test_dry_run_counts_the_disk_and_creates_nothing():
    world = World()
    reply = world.apply(db("600MB", instances=4), dry_run=True)
    assert reply["unplaced"] == 1
    assert "no room for 600 MB disk" in reply["unplaced_reason"]
    assert copies(world) == world.request("GET", "/volumes")["volumes"] == []


def test_role_limit_covers_volumes_even_while_they_are_unused():
    world = World()
    world.set_role("shop", limits={"disk": 150})
    world.apply(batch(role="shop", volume=volume(), instances=2))
    world.run_for(60)
    assert len(copies(world)) == len(world.request("GET", "/volumes")["volumes"]) == 1
    assert "limit" in world.wait_reason("work")
    world.set_role("shop", limits={"disk": 200})
    assert world.finish_run()["state"] == "succeeded"
    world.post("work", "start")
    assert world.finish_run()["state"] == "succeeded"


def test_service_with_a_new_volume_preempts_batch_work_in_a_full_cluster():
    world = World()
    world.apply(batch(command="run_s=5000", role="shop", instances=20, disk=250, priority=-1))
    world.run_for(10)
    assert world.deploy(db("400MB", role="shop", instances=2)) == "complete"
    assert len(copies(world)) == 2


def test_tenants_cannot_use_see_or_forget_each_others_volumes():
    world = World()
    world.set_acls(ann=tenant("ann", "shared"), bob=tenant("bob", "shared", "bob"))
    world.principal = "ann"
    assert world.deploy(db(role="shared", user="ann")) == "complete"
    delete(world)
    world.principal = "bob"
    with pytest.raises(InvalidValue, match="another owner has volume 'db-0'"):
        world.apply(db(role="shared", user="bob"))
    with pytest.raises(NotFound):
        forget(world)
    assert world.deploy(db(role="bob", user="bob")) == "complete"
    assert [each["owner"] for each in world.request("GET", "/volumes")["volumes"]] == ["bob"]


def test_owner_without_the_right_learns_how_to_get_it():
    world = World()
    world.set_acls(ann=grants.user_grants("ann", ["ann"], ["ann"]))
    world.principal = "ann"
    with pytest.raises(Forbidden, match="security issue DIR user ann --role ann"):
        world.apply(db(role="ann", user="ann"))


@pytest.mark.parametrize(
    ("job", "field"),
    [
        *((db(size), "volume.size") for size in (0, -1, True, "big", [1], 1e30)),
        (db(role="*"), "role"),
        (db(instances=5000), "instances"),
        (service(volume={"id": "db", "size": 10}), "volume.path"),
        (system(volume=volume(id="db")), "volume.size"),
    ],
)
def test_invalid_declaration_names_the_field(job, field):
    with pytest.raises(InvalidValue) as error:
        World(0).apply(job)
    assert error.value.field == field


@pytest.mark.parametrize("remedy", ["role", "guarantee"])
def test_service_behind_batch_work_of_the_default_role_gets_advice_that_works(remedy):
    world, advice = World(1), 'write role = "volumes"'
    array = batch(command="run_s=200000", instances=50)
    assert advice not in str(world.apply(db(), dry_run=True)["warnings"])
    world.apply(array)
    world.run_for(600)
    assert advice not in str(world.apply(db(user="bob"), dry_run=True)["warnings"])

    assert advice in str(world.apply(db())["warnings"])
    world.run_for(60)
    assert advice in str(world.status("db")["waits"])

    if remedy == "role":
        world.apply(array | {"role": "volumes"})
    else:
        world.set_role("volumes", guarantees={"cpus": 1, "mem": 1024})
    world.until(lambda: world.alive("db"))
    assert (advice in str(world.apply(service())["warnings"])) == (remedy == "role")


def test_further_volumes_are_created_on_the_agent_of_the_first():
    world, host = deployed()
    world.add_host(16)
    more = [volume("50MB", id=f"{name}-{{index}}", path=name) for name in "abcdefg"]

    assert world.deploy(service("db", volume=[*more, volume("200MB")])) == "complete"

    expected = [(host.name, f"{name}-0", 50) for name in "abcdefg"]
    assert copies(world) == sorted([*expected, (host.name, "db-0", 200)])
    assert world.apply(service("db", volume=[volume("200MB"), *more]))["restarts"] == 0
    [warning] = world.apply(service("db", volume=more))["warnings"]
    assert "'db-0'" in warning


def test_no_volume_is_created_unless_all_fit_on_one_agent():
    world = World()
    world.apply(service("db", volume=[volume("600MB"), volume("600MB", id="wal", path="wal")]))
    world.run_for(10)

    assert copies(world) == []
    assert "1.2 GB disk" in world.wait_reason("db")


@pytest.mark.parametrize(
    ("second", "field"),
    [({"path": "b"}, "id"), ({"id": "b", "path": "data/b"}, "path"), ({"size": "x"}, "size")],
)
def test_invalid_volume_in_a_list_is_named_by_its_position(second, field):
    with pytest.raises(InvalidValue) as raised:
        World(0).apply(service(volume=[volume(), volume(**second)]))
    assert raised.value.field == f"volume[1].{field}"


def full_cluster(**fields):
    world = World(1)
    world.apply(batch(command="run_s=200000", instances=50, **fields))
    world.run_for(600)
    return world, world.alive()


@pytest.mark.parametrize("cpus", [1, 3])
@pytest.mark.parametrize(("low", "high"), [(0, 100), (-1, 0)])
@pytest.mark.parametrize(("role", "job"), [("*", db()), ("volumes", service("db"))])
def test_priority_preempts_own_work_in_the_other_default_role(role, job, low, high, cpus):
    world, tasks = full_cluster(role=role, priority=low)

    assert not world.apply(job | {"priority": high, "cpus": cpus})["warnings"]
    world.run_for(60)

    assert len(world.alive("db")) == 1
    assert sum(each.alive for each in tasks) == 4 - cpus


def test_batch_job_does_not_preempt_its_owners_higher_priority_database_for_a_fair_share():
    world = World(1)
    world.deploy(db(priority=100, instances=4, update={"unavailable": 3}))
    instances = world.alive()

    world.apply(batch(command="run_s=200000", instances=50))
    world.run_for(120)

    assert world.alive() == instances


@pytest.mark.parametrize("fields", [{"user": "bob"}, {"role": "shop"}])
def test_priority_of_a_database_spares_other_users_and_other_roles(fields):
    world, tasks = full_cluster(**fields)

    world.apply(db(priority=100))
    world.run_for(120)

    assert world.alive() == tasks


BACKUP = batch("backup", volume=volume(), schedule={"every": "600s"})
BLOCKED = "'db-0' serves one task at a time, so this job cannot run until job 'db' is stopped"


@pytest.mark.parametrize(
    "job", [BACKUP, BACKUP | {"volume": "db-0", "role": "volumes/nightly"}, db(name="twin")]
)
def test_job_that_names_a_services_volume_gets_a_warning_on_every_apply(job):
    world, _ = deployed()
    for dry_run in (False, False, True):
        [warning] = world.apply(job, dry_run=dry_run)["warnings"]
        assert BLOCKED in warning
        world.run_for(601)


def test_submission_that_names_a_services_volume_gets_a_warning():
    world, _ = deployed()
    reply = world.request("POST", "/submissions", {"job": batch(volume=volume())})
    assert BLOCKED in str(reply["warnings"])


def test_service_that_takes_a_scheduled_jobs_volume_gets_a_warning():
    world = World()
    world.apply(BACKUP)
    [warning] = world.apply(db())["warnings"]
    assert "job 'backup' cannot run until this job is stopped" in warning


def test_backup_without_the_volumes_role_runs_after_following_both_warnings():
    world, _ = deployed()
    blocked, role = world.apply(BACKUP | {"volume": "db-0"})["warnings"]
    assert BLOCKED in blocked
    assert 'set role = "volumes"' in role

    world.post("db", "stop")
    assert not world.apply(BACKUP | {"volume": "db-0", "role": "volumes"})["warnings"]
    world.run_for(700)
    assert [run["state"] for run in world.runs("backup")] == ["succeeded"]


def test_jobs_that_take_turns_on_a_volume_get_no_warning():
    world = World()
    for name in ("restore", "migrate"):
        assert not world.apply(batch(name, volume=volume()))["warnings"]
    assert not world.apply(db(after=["restore", "migrate"]))["warnings"]
    assert world.finish_update("db") == "complete"


def test_priority_across_default_roles_leaves_other_users_their_fair_share():
    world = World(2)
    world.apply(batch("theirs", "run_s=100", instances=500, user="bob"))
    world.apply(batch(command="run_s=200000", instances=50))
    world.run_for(670)  # Bob's tasks are neither new nor about to end.

    world.apply(db(priority=100, instances=8))
    world.run_for(1000)

    world.until(lambda: len(world.alive()) == 8)
    assert [len(world.alive(name)) for name in ("db", "work", "theirs")] == [4, 2, 2]
