"""A bridged Docker service with a health check, on a real master, agent and dockerd."""

import json
import subprocess

import pytest

from frameworks.jobs.client import JobClient
from tests.kit.agent.dockerd import IMAGE, NEEDS
from tests.kit.cluster import Cluster

pytestmark = pytest.mark.needs(*NEEDS)

JOB = """
name = "shop/web"
type = "service"
image = "{image}"
command = '''
mkdir /www
echo {release} $TOKEN $(cat /keys/api) $PORT_http >/www/alive
exec busybox httpd -f -p {port} -h /www
'''
cpus = 0.1
ports = [{{ name = "admin", container = 9090 }}, {{ name = "http", container = 8080 }}]
health = {{ http = "/alive", port = "http", delay = "0s", interval = "100ms", grace = "{grace}" }}
secret_env = ["TOKEN"]
secret_files = {{ "/keys/api" = "api.key" }}
drain = "0s"
update = {{ stable_for = "0s", failures = 1 }}
"""


def start_agent(cluster, dockerd):
    names = (each.removeprefix("--") for each in dockerd.flags[::2])
    cluster.start_agent(**dict(zip(names, dockerd.flags[1::2], strict=True)))


def test_bridged_service_serves_updates_and_rolls_back_an_unhealthy_version(dockerd, tmp_path):
    def apply(release, port=8080, grace="5m"):
        text = JOB.format(image=IMAGE, release=release, port=port, grace=grace)
        (tmp_path / "web.toml").write_text(text)
        return cluster.cli("job", "apply", "web.toml", "--wait", env={"TOKEN": "token"})

    def serving():
        (endpoint,) = client.request("GET", "/endpoints", {"port": "http"})["endpoints"]
        wget = ["busybox", "wget", "-Yoff", "-qO-", f"http://127.0.0.1:{endpoint['port']}/alive"]
        page = subprocess.check_output(["nsenter", f"-t{dockerd.pid}", "--net", *wget], text=True)
        release, *rest = page.split()
        assert rest == ["token", "key", str(endpoint["port"])]
        return release, endpoint["task_id"]

    (tmp_path / "api.key").write_text("key")
    with Cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        start_agent(cluster, dockerd)
        for release in ("one", "two"):
            applied = apply(release)
            assert applied.code == 0, applied
            assert serving()[0] == release
        before = serving()
        assert apply("three", port=8081, grace="0s").code == 1
        assert client.request("GET", "/jobs/shop/web")["update"]["state"] == "rolled_back"
        assert serving() == before
        assert cluster.cli("job", "delete", "shop/web", "--wait").code == 0
        cluster.wait_until(lambda: not dockerd.client.containers(all=True))


@pytest.mark.extended
def test_imported_marathon_app_passes_its_check_on_the_container_port(dockerd, tmp_path):
    script = (
        'test "$PORT_80 $MARATHON_APP_ID" = "$PORT1 /web" && touch /ok && busybox httpd -f -h /'
    )
    mappings = [{"containerPort": 53, "protocol": "udp,tcp"}, {"containerPort": 80}]
    app = {
        "id": "web",
        "args": ["sh", "-c", script],
        "container": {"docker": {"image": IMAGE, "network": "BRIDGE", "portMappings": mappings}},
        "healthChecks": [{"path": "/ok", "portIndex": 1, "intervalSeconds": 1}],
    }
    (tmp_path / "app.json").write_text(json.dumps(app))
    with Cluster(tmp_path) as cluster:
        start_agent(cluster, dockerd)
        for command in ("import app.json -o jobs", "apply jobs --wait", "delete web --wait"):
            ended = cluster.cli("job", *command.split())
            assert ended.code == 0, ended
