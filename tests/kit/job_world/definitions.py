"""Valid job definitions that together use every field."""

from tests.kit.job_world.invariants import ENCODED_SECRET, SECRET
from tests.kit.job_world.world import batch, service, system

SECRETS = {"env": {"TOKEN": SECRET}, "files": {"keys/api": ENCODED_SECRET}}
WITH_SECRETS = {"secret_env": ["TOKEN"], "secret_files": {"keys/api": "api.key"}}

FULL_SERVICE = service(
    "shop/web",
    ["serve", "--fast"],
    instances=2,
    cpus=0.5,
    mem="256MB",
    disk="10MB",
    gpus=0,
    resources={"licenses": 1},
    role="shop",
    user="nobody",
    env={"MODE": "live"},
    labels={"team": "shop"},
    uris=[
        "/a.tgz",
        {"uri": "/b", "extract": False, "executable": True, "cache": True, "output_file": "c"},
    ],
    image="shop:12",
    docker={"force_pull": True, "privileged": False, "parameters": ["shm-size=1g"]},
    network="bridge",
    mounts=["/data:/data:ro"],
    kill_grace="3s",
    priority=5,
    replace_after="1m",
    require={"rack": "a.*"},
    avoid={"hostname": "db1"},
    max_per={"rack": 4},
    spread=["zone", "hostname"],
    ports=[
        {"name": "http", "container": 8080, "protocol": "tcp", "service": 80, "labels": {"a": "b"}}
    ],
    health={
        "http": "/alive",
        "port": "http",
        "scheme": "https",
        "delay": "0s",
        "interval": "2s",
        "timeout": "1s",
        "grace": "9s",
        "failures": 2,
    },
    drain="2s",
    update={
        "surge": 1,
        "unavailable": 1,
        "canary": 1,
        "promote": "manual",
        "stable_for": "1s",
        "failures": 2,
        "deadline": "1m",
        "rollback": False,
    },
    **WITH_SECRETS,
)
FULL_JOBS = [
    FULL_SERVICE,
    service(
        "db",
        role="db",
        volume={"id": "db-{index}", "path": "state"},
        health={"command": "true"},
        after=["web"],
        **WITH_SECRETS,
    ),
    system(ports=[{"name": "syslog", "host": 31099}], health={"tcp": True}, **WITH_SECRETS),
    batch(
        "array",
        instances=3,
        parallel=2,
        retries=1,
        timeout="1m",
        paused=False,
        preemptible=True,
        pausable=True,
        delete_after="1h",
        **WITH_SECRETS,
    ),
    batch(
        "nightly",
        schedule={
            "cron": "30 2 * * *",
            "timezone": "Europe/Paris",
            "overlap": "allow",
            "late": "5m",
        },
        **WITH_SECRETS,
    ),
    batch(
        "train",
        "run_s=70 code=1",
        instances=2,
        retries=5,
        gang={"per_agent": 2, "torch": True, "until_leader_exits": True, "prefer_same": "rack"},
        **WITH_SECRETS,
    ),
    batch(
        "ticks",
        schedule={"every": "1m", "start": "2027-01-15T08:01:00", "count": 9},
        **WITH_SECRETS,
    ),
]
