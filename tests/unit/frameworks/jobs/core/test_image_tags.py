"""The resolution of a submission's image tag, in virtual time."""

import json

import pytest

from frameworks.jobs.core.submissions import image_tags
from frameworks.jobs.service.pending_submissions import PendingSubmissions
from mesos_py.model import image_lookups
from mesos_py.model.job_requests import content_of, make_request
from mesos_py.v1.jobs_pb2 import Input
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch

V1, V2, V3 = (f"sha256:{each * 64}" for each in "123")


def make_world(hosts=1, **options):
    world = SubmissionWorld(hosts, **options)
    push(world, V2)
    return world


def push(world, digest):
    for host in world.hosts.values():
        host.image_digest = digest


def submit(world, body=(), **job):
    """Submit as a client would, and return the reply once the scheduler's shell releases it."""
    request = {"job": {"command": "run_s=5", "image": "app", **job}, **dict(body)}
    reply = world.request("POST", "/submissions", request)
    pending = PendingSubmissions(world.shell.core.state)
    assert pending.hold(Input.Forwarded(request=make_request("POST", "/submissions")), reply)
    [released] = world.until(lambda: list(pending.finished()), every_s=0.01)
    return content_of(released.response)


def digests(world, number):
    return [each.image_digest for each in world.tasks_of(number)]


def lookups(world):
    return [len(host.lookups) for host in world.hosts.values()]


@pytest.mark.parametrize("fail_over", [False, True])
@pytest.mark.parametrize("obstacle", ["hold", "after", "queue"])
def test_waiting_submission_ignores_a_later_push_in_every_index_and_attempt(obstacle, fail_over):
    world = make_world(cpus=1)
    first = world.submit("run_s=100", cpus=1)
    world.until(world.alive)
    body = {"hold": {"hold": True}, "after": {"after": [{"number": first}]}, "queue": {}}[obstacle]
    reply = submit(world, body, command="run_s=1 code=1", cpus=1, instances=2, retries=1)
    push(world, V3)
    if fail_over:
        world.fail_over()
    if obstacle == "hold":
        world.act(reply["number"], "release")
    world.finish(reply["number"])

    assert digests(world, reply["number"]) == [V2] * 4
    assert lookups(world) == [1]
    assert "warning" not in world.get(reply["number"])


def test_search_that_a_scheduler_crash_interrupts_starts_again():
    world = make_world()
    world.hosts["h0"].lookup_s = 1
    number = world.submit(image="app", body={"hold": True})
    world.shell.crash()
    world.run_for(4)
    push(world, V3)
    world.act(number, "release")
    world.finish(number)
    assert digests(world, number) == [V2]


@pytest.mark.parametrize("job", [{}, {"image": f"app@{V1}"}])
def test_submission_without_a_tag_is_answered_at_once(job):
    world = make_world()
    reply = world.request("POST", "/submissions", {"job": {"command": "run_s=1", **job}})
    assert not image_tags.is_resolving(world.shell.core.state.jobs[reply["job"]])
    assert (world.finish(reply["number"]), lookups(world)) == ("succeeded", [0])


def test_submission_that_already_has_a_digest_is_not_resolved(monkeypatch):
    def begin_as_rerun(s, job, begin=image_tags.begin):
        begin(s, job)
        job.runs[1].image_digest = V1

    monkeypatch.setattr(image_tags, "begin", begin_as_rerun)
    world = make_world()
    world.finish(number := submit(world)["number"])
    assert (digests(world, number), lookups(world)) == ([V1], [0])


def test_lookup_has_the_user_and_the_registry_login_but_no_other_secret():
    world, config = make_world(), json.dumps({"auths": {"registry.test": {"auth": "YTpi"}}})
    secrets = {"registry_config": config, "files": {"/key": "c2VjcmV0"}}
    job = {"registry_config": "config.json", "secret_files": {"/key": "key"}, "user": "ann"}
    submit(world, {"secrets": secrets}, **job)
    [lookup] = world.hosts["h0"].lookups
    assert lookup.user == "ann"
    assert lookup.container.mesos.image.docker.config.value.data.decode() == config
    assert not lookup.container.volumes


def test_only_an_agent_that_may_run_the_job_is_asked():
    world = make_world(3)
    world.hosts["h0"].advertise_runtimes()
    submit(world, avoid={"hostname": "h1"})
    assert lookups(world) == [0, 0, 1]


@pytest.mark.parametrize("fault", [{"lookup_problem": "denied"}, {"lookup_s": 1000}])
def test_another_agent_resolves_the_tag_if_the_first_cannot(fault):
    world = make_world(2)
    submit(world, {"hold": True})
    [first] = [host for host in world.hosts.values() if host.lookups]
    vars(first).update(fault)
    reply = submit(world, {"hold": True})
    assert world.runs(reply["job"])[0]["image_digest"] == V2
    assert sorted(lookups(world)) == [1, 2]


@pytest.mark.parametrize(
    ("fault", "reason", "asked", "within_s"),
    [
        (lambda h: setattr(h, "lookup_problem", "refused"), "refused (on h", 3, 1),
        (lambda h: setattr(h, "lookup_s", 1000), "no answer within 5 s", 3, 5.1),
        (lambda h: h.drop_feature(image_lookups.FEATURE), "no agent", 0, 0.2),
    ],
    ids=["registry down", "registry hangs", "old agents"],
)
def test_unresolved_submission_warns_and_its_first_task_pins_it(fault, reason, asked, within_s):
    world = make_world(5)
    for host in world.hosts.values():
        fault(host)
    start_s, reply = world.now_s, submit(world, instances=2, parallel=1)
    assert world.now_s - start_s < within_s
    world.until(lambda: world.runs(reply["job"])[0]["image_digest"])
    push(world, V3)

    assert world.finish(number := reply["number"]) == "succeeded"
    assert [p.info.container.refresh_image for p in world.tasks_of(number)] == [True, False]
    assert (digests(world, number), sum(lookups(world))) == ([V2, V2], asked)
    assert "outdated copy" in (warning := reply["warnings"][-1])
    assert reason in warning
    assert world.get(number)["warning"] == world.status(reply["job"])["warning"] == warning


def test_submission_is_accepted_while_no_agent_is_up():
    world = make_world()
    world.hosts["h0"].partition()
    reply = submit(world)
    assert "no agent" in reply["warnings"][-1]
    world.hosts["h0"].heal()
    assert world.finish(reply["number"]) == "succeeded"
    assert world.tasks_of(reply["number"])[0].info.container.refresh_image


def test_owner_is_warned_if_an_agent_runs_a_local_build_instead_of_the_digest():
    world = make_world()
    world.hosts["h0"].has_local_build = True
    world.finish(number := submit(world)["number"])
    assert "h0 runs its own copy" in world.get(number)["warning"]


def test_cancelling_a_submission_ends_its_search():
    world = make_world()
    world.hosts["h0"].lookup_s = 3
    number = world.submit(image="app")
    world.run_for(1)
    world.act(number, "cancel")
    world.run_for(1)
    assert not world.shell.core.state.tag_searches
    world.run_for(10)
    assert (world.get(number)["state"], world.launches()) == ("cancelled", [])


@pytest.mark.parametrize(("image", "expected"), [("app", V2), ("other", V3)])
def test_requeue_keeps_the_digest_unless_the_job_has_another_image(image, expected):
    world = make_world()
    reply = submit(world, command="run_s=1 code=1")
    world.finish(number := reply["number"])
    push(world, V3)
    world.apply(world.definition(reply["job"]) | {"image": image, "paused": True})
    world.act(number, "requeue")
    world.until(lambda: len(digests(world, number)) == 2 and digests(world, number)[1])
    assert digests(world, number) == [V2, expected]


def test_applied_job_with_one_index_refreshes_its_tag_without_a_lookup():
    world = make_world()
    world.apply(batch(image="app"))
    world.finish_run()
    assert (world.launches()[0].info.container.refresh_image, lookups(world)) == (True, [0])
