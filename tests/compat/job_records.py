"""Print a fixture of job records, with what the API reports of them.

Each release's fixture writer calls this. After a format change between releases, add one by hand:
python -m tests.compat.job_records > tests/fixtures/NAME.json
"""

import json
import sys

from frameworks.jobs.core.state.store import FORMAT
from mesos_py.security.authorization.acl_file import parse_acls
from tests.kit.job_world.definitions import FULL_JOBS, FULL_SERVICE, SECRETS
from tests.kit.job_world.invariants import SECRET
from tests.kit.job_world.marathon import FULL_APP, Marathon
from tests.kit.job_world.world import batch, service


def _busy_world():
    """Return a world that has stored every kind of record."""
    world = Marathon(0)
    world.principal = "ann"
    for _ in range(2):
        world.add_host(16, "licenses:4", rack="a")
    world.deploy(service("removed", role="removed"))
    world.teardown(world.status("removed")["framework_ids"][0])
    for job in FULL_JOBS:
        world.apply(job, secrets=SECRETS)
    world.apply(service("crashing", "run_s=0.1 code=1", uris=["upload:" + "ab" * 32]))
    world.apply(batch("child", "run_s=1 code=1", after=["array"]))
    world.apply(batch("slow", "run_s=100", instances=3, parallel=1, timeout="1h", paused=True))
    world.post("slow", "start", env={"DAY": "monday"})
    login = json.dumps({"auths": {"registry.example": {"auth": SECRET}}})
    private = batch("private", image="i", containerizer="runc", registry_config="c", paused=True)
    world.apply(private, secrets={"registry_config": login})
    limits = {"kill_signal": "SIGINT", "timeout": "1h", "timeout_notice": "USR2@5m"}
    world.apply(batch("noticed", paused=True, **limits))
    world.put(FULL_APP, "shop/api")
    world.put({"cpus": 99}, "shop/api", force=True)
    world.run_for(110)
    world.apply(FULL_SERVICE | {"image": "shop:13"})
    world.hosts["h1"].partition()
    world.run_for(25)
    # Earlier releases run this module too.
    if FORMAT >= 6:
        job = {"command": "run_s=1000", "cpus": 0.1}
        number = world.request("POST", "/submissions", {"job": job})["number"]
        world.run_for(1)
        world.request("POST", f"/submissions/{number}:note", {"message": "full", "cause": "memory"})
    if FORMAT >= 7:
        volumes = [{"id": name, "path": f"/{name}", "size": "1MB"} for name in ("data", "wal")]
        mounts = ["volume:pages:/pages", "volume:models:/models:cache"]
        world.apply(service("wiki", image="i", volume=volumes, mounts=mounts, kill_mode="all"))
        world.run_for(3)
    if FORMAT >= 8:
        job = {"command": "run_s=1", "cpus": 0.1, "interactive": True}
        controls = {"hold": True, "front": True, "start_at": world.now().wall_s + 3600}
        world.request("POST", "/submissions", {"job": job, "job_name": "held", **controls})
        world.run_for(1)
    if FORMAT >= 9:
        denied = [{"principals": {"values": ["bob"]}, "framework_principals": {"type": "NONE"}}]
        world.apply(batch("source", paused=True))
        world.apply(batch("bound", after=["source", "noticed@bob"]))
        world.delete("source")
        world.policy.authorizer = parse_acls(json.dumps({"teardown_frameworks": denied}), "acls")
        world.principal = "bob"
        world.apply(batch("noticed", paused=True))
        world.run_for(1)
    if FORMAT >= 10:
        job = {"command": "run_s=1 peak_mb=200 cpu_s=3", "cpus": 0.1, "instances": 2, "gang": {}}
        world.request("POST", "/submissions", {"job": job, "job_name": "measured"})
        later = {"nice": 5, "name_limit": 1, "name_limit_from": 1, "hold": True}
        for _ in range(2):
            world.request("POST", "/submissions", {"job": job, **later})
        world.run_for(3)
    if FORMAT >= 11:
        from mesos_py.notifications.channels import Channel
        from tests.kit.gpu_world import GpuWorld

        outbox = world.shell.core.state.outbox
        outbox.channels = {"mail": Channel("mail", "mailto://127.0.0.1", "lab.example")}
        for name, command in (("announced", "run_s=1000"), ("undelivered", "run_s=4")):
            world.apply(batch(name, command, cpus=0.1, notify={"on": ["start", "end"]}))
        world.run_for(3)
        outbox.channels = {}
        GpuWorld.add_gpu_host(world, 2, "cpus:2;mem:1024", gpu_model="a100")
        job = {"command": "run_s=12 gpu=80", "gpus": "a100:1", "cpus": 0.1, "instances": 2}
        world.request("POST", "/submissions", {"job": job | {"gang": {}}, "job_name": "trained"})
        world.run_for(15)
    if FORMAT >= 14:
        _add_attached_runs(world)
    if FORMAT >= 13:
        _add_reloading_service(world)
    return world


def _add_attached_runs(world):
    """Add runs with a deadline, a lease, input, endings, a lost attempt and both kinds of gang."""
    world.principal = "ann"
    lost, _ = (world.add_host(2, row="r") for _ in range(2))
    job = {"command": "run_s=1000", "cpus": 0.1, "mem": 32, "require": {"row": "r"}, "instances": 2}
    job |= {"ports": 1, "health": {"tcp": True}, "pipe": True, "retry_delay": "1m"}
    job |= {"retries": 2, "replace_after": "1s", "spread": "hostname"}
    attach = {"stdin": True, "tty": [24, 80], "lease": "1h"}
    for name, gang in (("followed", {"independent": True, "same": "row"}), ("ranked", True)):
        body = {"job": job | {"gang": gang}, "job_name": name, "cancel_after": "2h"}
        number = world.request("POST", "/submissions", body | {"attach": attach})["number"]
        world.run_for(1)
        fed = [each.task_id for each in world.alive(name)]
        world.request("POST", f"/submissions/{number}:renew", {"fed": fed})
    lost.partition()
    world.run_for(30)


def _add_reloading_service(world):
    world.principal = None
    job = {"name": "proxy", "type": "service", "command": "v1", "cpus": 0.1}
    job |= {"ports": [{"name": "http"}]}
    job["health"] = {"http": "/", "host": "shop.example", "restart_after": "never"}
    steps = {"setup": [{"name": "step", "command": "true"}]}
    steps["sidecars"] = [{"name": "tunnel", "command": "true", "before": "step"}]
    world.apply(batch("tunnelled", paused=True, **steps))
    template = {"path": "lb.cfg", "on_change": "SIGHUP"}
    assert world.deploy(job | {"templates": [template | {"text": "one"}]}) == "complete"
    world.apply(job | {"templates": [template | {"text": "two"}]})
    stored = world.shell.records
    world.until(lambda: any(b"is_reloading" in each for each in stored.values()), 5, 0.0005)


def main():
    world = _busy_world()
    shell = world.shell
    paths = [f"/jobs/{name}{part}" for name in world.names() for part in ("", ":export")]
    paths += ["/jobs/shop/web:history", "/endpoints"]
    replies = {path: shell.peek(path, shell.load()) for path in paths}
    for reply in replies.values():
        # These are derived, and their wording may change.
        reply.pop("waits", None)
    records = {key: value.decode() for key, value in sorted(shell.records.items())}
    fixture = {"time": world.now().wall_s, "records": records, "replies": replies}
    fixture["marathon"] = {path: world.get(path) for path in ("/apps/*", "/deployments")}
    sys.stdout.write(json.dumps(fixture, indent=1) + "\n")


if __name__ == "__main__":
    main()
