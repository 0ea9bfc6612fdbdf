"""Real Marathon clients on loopback, configured from docs/operations/marathon-clients.md."""

import json
import re
import socket
import subprocess
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path

import psutil
import pytest
import tomlkit

from mesos_py.security.identity import Identity
from tests.kit import pki
from tests.kit.cluster import LOOPBACK
from tests.kit.prometheus import running_prometheus
from tests.kit.security import request
from tests.kit.waiting import until

ROOT = Path(__file__).parents[3]
TRAEFIK = ROOT / ".cache/traefik/bin/traefik"
DEBIAN_PYTHON = "/usr/bin/python3"

needs_traefik = pytest.mark.skipif(
    not TRAEFIK.exists(), reason="needs Traefik, which `make test-system` installs with micromamba"
)


@dataclass
class Site:
    """The HTTP ports of the masters, and the tenant and security directory of a secure cluster."""

    ports: list[int]
    tenant: Identity = field(default_factory=Identity)
    security: Path | None = None

    def call(self, method, path, body=None):
        status, reply = request(self.tenant, self.ports[0], path, body, method=method)
        assert status < 300, reply
        return json.loads(reply)

    def deploy(self, name, text):
        """Create or update an app that serves `text`, and wait for the deployment."""
        rule = {f"traefik.http.routers.{name}.rule": f"Host(`{name}`)"}
        app = {
            "cmd": f"printf {text} >index.html; touch metrics; "
            f"exec busybox httpd -f -h . -p {LOOPBACK}:$PORT0",
            "cpus": 0.1,
            "mem": 32,
            "instances": 2,
            "labels": {"traefik.enable": "true", **rule},
            "healthChecks": [{"protocol": "HTTP", "intervalSeconds": 1}],
        }
        started = self.call("PUT", f"/v2/apps/{name}", app)["deploymentId"]
        until(lambda: started not in [each["id"] for each in self.call("GET", "/v2/deployments")])

    def example(self, language):
        """Return the manual's example, with this cluster's addresses and files."""
        manual = (ROOT / "docs/operations/marathon-clients.md").read_text()
        (text,) = re.findall(rf"```{language}\n(.*?)```", manual, re.DOTALL)
        for name, port in (("m1", self.ports[0]), ("m2", self.ports[-1])):
            text = text.replace(f"{name}:5050", f"{LOOPBACK}:{port}")
        if self.security is not None:
            return re.sub(r"(alice|discovery)/", rf"{self.security}/\1/", text)
        return re.sub(r".*(alice|discovery|\.tls).*\n", "", text).replace("https:", "http:")


def run_python_client(site, scenario, lacking):
    """Run a function of python_client.py."""
    if not Path("/usr/lib/python3/dist-packages/marathon").exists():
        lacking("python3-marathon")
    code = f"{site.example('python')}import python_client\npython_client.{scenario}(client)"
    env = {"PYTHONPATH": str(Path(__file__).parent)}
    subprocess.run([DEBIAN_PYTHON, "-B", "-c", code], env=env, check=True, timeout=600)


def prometheus(site, directory, token_file=None):
    config = site.example("yaml").replace("30s", "1s") + "global: {scrape_interval: 1s}\n"
    if token_file is not None:
        config = re.sub(", cert_file.*", f"}}\n        auth_token_file: {token_file}", config)
    (directory / "prometheus.yml").write_text(config)
    return running_prometheus(directory)


class Traefik:
    """A client of the proxy's entry point."""

    def __init__(self, process):
        self.process = psutil.Process(process.pid)
        until(self._ports)
        (self._port,) = self._ports()

    def _ports(self):
        sockets = self.process.net_connections()
        return [each.laddr.port for each in sockets if each.status == psutil.CONN_LISTEN]

    def get(self, app):
        return request(Identity(), self._port, "/", headers={"Host": app})

    @contextmanager
    def load(self, app):
        """Send requests throughout the block, and yield a counter of the replies."""
        replies, stop = Counter(), threading.Event()

        def send():
            while not stop.wait(0.01):
                replies[self.get(app)] += 1

        with ThreadPoolExecutor() as pool:
            sending = pool.submit(send)
            try:
                yield replies
            finally:
                stop.set()
            sending.result()


def _default_certificate(directory):
    """Write the file that keeps Traefik from generating an RSA key before each change of routes.

    On a busy machine, generating that key can take longer than an app's drain time.
    """
    pair = pki.issue("traefik")
    files = pki.write_identity(directory / "traefik-tls", [pair], pair)
    certificate = {"certFile": str(files / "cert.pem"), "keyFile": str(files / "key.pem")}
    stores = {"default": {"defaultCertificate": certificate}}
    (path := files / "stores.toml").write_text(tomlkit.dumps({"tls": {"stores": stores}}))
    return path


@contextmanager
def traefik(site, directory, token_file=None):
    config = tomlkit.parse(site.example("toml")).unwrap()
    config["global"] = {"checkNewVersion": False, "sendAnonymousUsage": False}
    config["entryPoints"] = {"web": {"address": f"{LOOPBACK}:0"}}
    config["providers"]["file"] = {"filename": str(_default_certificate(directory)), "watch": False}
    if token_file is not None:
        provider = config["providers"]["marathon"]
        provider["dcosToken"] = token_file.read_text().strip()
        del provider["tls"]["cert"], provider["tls"]["key"]
    (path := directory / "traefik.toml").write_text(tomlkit.dumps(config))
    with subprocess.Popen([TRAEFIK, f"--configFile={path}"], cwd=directory, env={}) as process:
        try:
            yield Traefik(process)
        finally:
            process.kill()


def assert_update_fails_no_request(site, proxy, name):
    site.deploy(name, "old")
    until(lambda: proxy.get(name) == (200, b"old"))
    with proxy.load(name) as replies:
        until(lambda: replies)
        site.deploy(name, "new")
        until(lambda: len(site.call("GET", f"/v2/apps/{name}/tasks")["tasks"]) == 2)
        served = replies[200, b"new"]
        until(lambda: replies[200, b"new"] > served + 10)
    assert replies.keys() == {(200, b"old"), (200, b"new")}, replies


@contextmanager
def behind_haproxy(site, directory):
    """Yield the site with the manual's TCP proxy in place of its masters."""
    with socket.create_server((LOOPBACK, 0)) as listener:
        config = site.example("haproxy").replace(":8080", f"fd@{listener.fileno()}")
        (path := directory / "haproxy.cfg").write_text(config)
        argv = ["haproxy", "-db", "-n", "100", "-f", path]
        with subprocess.Popen(argv, pass_fds=[listener.fileno()]) as process:
            try:
                yield replace(site, ports=[listener.getsockname()[1]])
            finally:
                process.kill()
