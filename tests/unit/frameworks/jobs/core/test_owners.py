"""Jobs of different owners that have the same name."""

import json

import pytest

from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.security.authorization.acl_file import parse_acls
from tests.kit.job_world.marathon import Marathon, app
from tests.kit.job_world.rewinds import RewindWorld
from tests.kit.job_world.world import HTTP, batch, service

pytestmark = pytest.mark.long

READS_DB = {"path": "db", "text": '{{ endpoints("db") | join(" ") }}', "on_change": "HUP"}


def with_tenants(world):
    """Let everybody see all jobs. Only the owner and `admin` may change a job."""
    rules = [
        {"principals": {"values": [name]}, "framework_principals": objects}
        for name in ("ann", "bob", "cat")
        for objects in ({"values": [name]}, {"type": "NONE"})
    ]
    world.policy.authorizer = parse_acls(json.dumps({"teardown_frameworks": rules}), "acls")
    return world


@pytest.fixture
def world():
    return with_tenants(Marathon(3))


def apply(world, principal, job, **body):
    world.principal = principal
    reply = world.apply(job, **body)
    world.run_for(20)
    return reply


def delete(world, principal, name):
    world.principal = principal
    reply = world.delete(name)
    world.run_for(20)
    return reply


def owner(world, principal, name):
    world.principal = principal
    return world.request("GET", f"/jobs/{name}")["owner"]


def source(world, reader):
    """Return the job whose endpoint a reader's template shows, or None."""
    jobs = {f"{e['host']}:{e['port']}": e["job"] for e in world.endpoints()} | {"": None}
    return jobs[world.alive(reader)[0].rendered[0]]


def test_name_means_the_callers_own_job_also_after_a_failover(world):
    assert [apply(world, each, service())["name"] for each in ("ann", "bob")] == ["web", "web@bob"]
    world.fail_over()
    assert [owner(world, each, "web") for each in ("ann", "bob", "admin")] == ["ann", "bob", "ann"]
    assert [owner(world, "admin", f"web@{each}") for each in ("ann", "bob")] == ["ann", "bob"]
    with pytest.raises(NotFound):
        owner(world, "admin", "web@cat")

    delete(world, "ann", "web")
    assert apply(world, "bob", service(command="v2"))["version"] == 2
    assert [(each.command, each.env["MESOS_PY_JOB"]) for each in world.alive()] == [("v2", "web")]


@pytest.mark.parametrize(("user", "warns"), [("ann", True), ("bob", False)])
def test_second_job_of_one_name_and_unix_user_gets_a_warning(world, user, warns):
    apply(world, "ann", service(user="ann"))
    warnings = apply(world, "bob", service(user=user))["warnings"]
    assert any("this is a second job" in each for each in warnings) == warns


def test_listed_names_lead_back_to_the_listed_jobs(world):
    for each in ("ann", "bob"):
        apply(world, each, service())
    assert [e["name"] for e in world.request("GET", "/jobs")["jobs"]] == ["web@ann", "web@bob"]


def test_administrator_applies_to_either_owners_job(world):
    for each in ("ann", "bob"):
        apply(world, each, service())
    assert "job of 'ann'" in str(apply(world, "admin", service())["warnings"])
    assert apply(world, "admin", service(command="v2"), owner="bob")["name"] == "web@bob"
    assert (world.status()["version"], world.status("web@bob")["owner"]) == (1, "bob")


def test_template_reads_its_owners_job_first(world):
    apply(world, "ann", service("db", **HTTP))
    for each in ("ann", "bob", "cat"):
        apply(world, each, service(each, templates=[READS_DB]))
    apply(world, "bob", service("db", **HTTP))
    assert [source(world, each) for each in ("ann", "bob", "cat")] == ["db", "db@bob", "db"]

    [warning] = delete(world, "bob", "db")["warnings"]
    assert "job 'bob' reads" in warning
    assert source(world, "bob") is None


@pytest.mark.parametrize("reader", ["ann", "cat"])
def test_references_to_a_deleted_job_wait_for_the_same_owner(world, reader):
    apply(world, "ann", service("db", **HTTP))
    apply(world, "ann", batch("load", paused=True))
    apply(world, reader, service("lb", templates=[READS_DB]))
    apply(world, reader, batch("report", after=["load"]))
    world.fail_over()
    for name in ("db", "load"):
        delete(world, "ann", name)
    world.fail_over()

    for job in (service("db", **HTTP), batch("load")):
        apply(world, "bob", job)
    apply(world, reader, service("lb", "v2", templates=[READS_DB]))
    assert (source(world, "lb"), world.launches("report")) == (None, [])

    for job in (service("db", **HTTP), batch("load")):
        apply(world, "ann", job)
    assert (source(world, "lb"), len(world.launches("report"))) == ("db@ann", 1)


def test_reference_can_name_an_owner(world):
    template = READS_DB | {"text": '{{ endpoint("db@bob") }}'}
    apply(world, "ann", service("db", **HTTP))
    apply(world, "ann", service("lb", templates=[template], after=["db@bob"]))
    assert world.alive("lb") == []
    apply(world, "bob", service("db", **HTTP))
    assert source(world, "lb") == "db@bob"


def test_cycles_are_found_among_the_jobs_that_the_names_mean(world):
    apply(world, "ann", batch("a"))
    apply(world, "ann", batch("b", after=["a"]))
    apply(world, "bob", batch("a", after=["b"]))
    with pytest.raises(InvalidValue, match="cycle"):
        apply(world, "bob", batch("b", after=["a"]))


def test_marathon_id_stays_with_the_first_job(world):
    for each in ("ann", "bob"):
        apply(world, each, service())
    assert world.ids() == ["/web"]
    assert world.send("PUT", "/apps/web", app("web")).status == 403

    delete(world, "ann", "web")
    world.principal = "bob"
    assert world.send("PUT", "/apps/web", app("web")).status == 409
    with pytest.raises(Conflict, match="job_name"):
        world.request("POST", "/submissions", {"job": {"command": "v1"}, "job_name": "web"})


def test_lost_jobs_adopt_their_own_tasks_when_applied_in_another_order():
    world = with_tenants(RewindWorld())
    for each in ("ann", "bob"):
        apply(world, each, service(command=each))
    before = world.alive()
    world.replace_registry()
    world.accept()
    for each in ("bob", "ann"):
        apply(world, each, service(command=each))
    assert (world.alive(), world.orphans()) == (before, set())
