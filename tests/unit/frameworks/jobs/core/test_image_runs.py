"""The placement, digests and waits of jobs with an image."""

import pytest

from frameworks.jobs.cli.display import show_job
from master.core import explain
from tests.kit.job_world.world import World, batch, service, system

OLD, NEW = "sha256:" + "a" * 64, "sha256:" + "b" * 64
GANG = {"image": "app", "instances": 2, "gang": {"per_agent": 1}}


def world_with_digests(*digests):
    """Return a cluster in which each host pulls more slowly than the one before."""
    world = World(len(digests))
    for number, host in enumerate(world.hosts.values()):
        host.image_digest, host.pull_s = digests[number], 10 * number
    return world


@pytest.mark.parametrize("fail_over", [False, True])
@pytest.mark.parametrize("command", ["run_s=0", "run_s=30"])
def test_gang_with_mixed_digests_restarts_on_the_first_without_a_retry(command, fail_over, capsys):
    world = world_with_digests(OLD, NEW)
    world.apply(batch(command=command, **GANG))
    world.run_for(5)
    if fail_over:
        world.fail_over(down_s=20)
    run = world.finish_run()

    assert (run["state"], run["restarts"], run["image_digest"]) == ("succeeded", 1, OLD)
    assert [p.image_digest for p in world.launches()[2:]] == [OLD, OLD]
    assert [p.info.container.refresh_image for p in world.launches()] == [True, True, False, False]
    assert world.status("work")["failures"] == 0
    show_job(world.status("work"))
    assert f"{OLD} (run 1)" in capsys.readouterr().out


@pytest.mark.parametrize("other", [OLD, ""])
def test_gang_with_equal_or_unknown_digests_runs_once(other):
    world = world_with_digests(OLD, other)
    world.apply(batch(**GANG))
    assert (world.finish_run()["state"], len(world.launches())) == ("succeeded", 2)


def test_retries_and_later_indices_keep_the_digest_but_a_new_run_does_not():
    world = world_with_digests(OLD)
    world.apply(batch(image="app", instances=2, parallel=1, retries=1))
    world.until(lambda: world.runs()[0]["image_digest"])
    world.hosts["h0"].image_digest = NEW
    world.alive()[0].exit(1)
    world.finish_run()
    world.post("work", "start")
    world.finish_run()
    assert [p.image_digest for p in world.launches()] == [OLD] * 3 + [NEW] * 2


def test_array_asks_the_registry_until_it_has_a_digest():
    world = world_with_digests(OLD)
    world.apply(batch(image="app", instances=2, parallel=1))
    world.finish_run()
    assert [p.info.container.refresh_image for p in world.launches()] == [True, False]


def test_array_with_mixed_digests_runs_on_and_logs_one_event():
    world = world_with_digests(OLD, NEW)
    world.apply(batch(image="app", instances=4, spread="hostname"))
    assert (world.finish_run()["state"], len(world.launches())) == ("succeeded", 4)
    assert sum("differs" in each["message"] for each in world.history("work")["events"]) == 1


@pytest.mark.parametrize("fail_over", [False, True])
def test_slow_pull_shows_in_job_status_and_explain(fail_over):
    world = World(1)
    world.hosts["h0"].pull_s = 100
    world.apply(batch(image="app"))
    world.run_for(10)
    if fail_over:
        world.fail_over()
    world.run_for(30)

    assert world.wait_reason("work") == "starting on h0: pulling"
    [framework] = world.core.cluster.frameworks.values()
    findings = explain.findings(world.core.cluster, framework, world.now())
    assert "1 task is starting on h0: pulling" in findings
    world.until(lambda: not world.status("work")["waits"])
    assert world.alive()


@pytest.mark.parametrize("job", [batch(), batch(gang=True, instances=2), service(), system()])
def test_job_waits_with_a_reason_until_an_agent_enables_images(job):
    world = World(2)
    for host in world.hosts.values():
        host.advertise_runtimes()
    world.apply(job | {"image": "app"})
    world.run_for(5)
    assert "--image-providers docker" in world.wait_reason(job["name"])

    world.hosts["h1"].advertise_runtimes("docker")
    world.run_for(10)
    assert {each.host.name for each in world.launches()} == {"h1"}


def test_image_job_preempts_only_on_the_agent_that_can_run_it():
    world = World(3, cpus=1)
    for name in ("h0", "h2"):
        world.hosts[name].advertise_runtimes()
    world.apply(batch("filler", "work", instances=3, cpus=1, preemptible=True))
    world.run_for(5)
    world.apply(service(image="app", cpus=1, instances=2, priority=10))
    world.run_for(200)

    assert [each.host.name for each in world.launches("web")] == ["h1"]
    assert [each.host.name for each in world.launches("filler") if each.signals] == ["h1"]
