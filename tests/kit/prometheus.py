"""A Prometheus server on loopback that runs deploy/monitoring at a faster pace."""

import http.client
import json
import re
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from urllib.parse import urlencode

import psutil

from tests.kit.cluster import LOOPBACK
from tests.kit.waiting import LIMIT_S, until

SHIPPED = Path(__file__).parents[2] / "deploy/monitoring"


def dashboard_queries() -> list[str]:
    panels = json.loads((SHIPPED / "dashboard.json").read_text())["panels"]
    targets = [each for panel in panels for each in panel.get("targets", ())]
    return [each["expr"].replace("$__rate_interval", "1m") for each in targets]


class Prometheus:
    """A client of the server's query API."""

    def __init__(self, port: int, directory: Path) -> None:
        self._directory = directory
        self.port = port
        self._since_s = time.time()

    def forget_alerts(self) -> None:
        """Make `has_fired` ignore the past."""
        self._since_s = time.time()

    def query(self, expression: str) -> list[dict[str, str]]:
        """Return the labels of each series in the result."""
        path = f"/api/v1/query?{urlencode({'query': expression})}"
        with closing(http.client.HTTPConnection(LOOPBACK, self.port, timeout=LIMIT_S)) as client:
            client.request("GET", path)
            answer = json.load(client.getresponse())
        assert answer["status"] == "success", answer
        return [each["metric"] for each in answer["data"]["result"]]

    def has_fired(self, alert: str, **labels: str) -> bool:
        labels |= {"alertname": f"MesosPy{alert}", "alertstate": "firing"}
        window_ms = int((time.time() - self._since_s) * 1000) + 1
        fired = self.query(f"last_over_time(ALERTS[{window_ms}ms])")
        return any(labels.items() <= each.items() for each in fired)

    def wait_for(self, alert: str, **labels: str) -> None:
        until(lambda: self.has_fired(alert, **labels))

    def wait_until_quiet(self) -> None:
        """Wait until no alert is firing or pending."""
        # The disk that holds the test's files may really be low.
        is_low = shutil.disk_usage(self._directory).free < 11 << 30
        alerts = 'ALERTS{alertname!="MesosPyDiskLow"}' if is_low else "ALERTS"
        with suppress(AssertionError):
            until(lambda: not self.query(alerts))
            return
        assert self.query(alerts) == []


@contextmanager
def prometheus(directory: Path, identity: Path, ports: list[int]) -> Iterator[Prometheus]:
    """Monitor the three masters with these HTTP ports. A minute in a rule lasts two seconds."""
    shutil.copytree(identity, directory / "mesos-py")
    manual = (SHIPPED.parents[1] / "docs/operations/monitoring.md").read_text()
    (services,) = re.findall(r"```yaml\n(  - job_name: services.*?)```", manual, re.DOTALL)
    config = (SHIPPED / "prometheus.yml").read_text() + services
    config = re.sub(r"interval: \w+", "interval: 2s", config)
    config = re.sub(r"m(\d):5050", lambda m: f"{LOOPBACK}:{ports[int(m[1]) - 1]}", config)
    (directory / "prometheus.yml").write_text(config)
    rules = (SHIPPED / "alerts.yml").read_text()
    (directory / "alerts.yml").write_text(re.sub(r"(\d+)m\b", lambda m: f"{2 * int(m[1])}s", rules))
    with running_prometheus(directory) as server:
        yield server


@contextmanager
def running_prometheus(directory: Path) -> Iterator[Prometheus]:
    """Run a server with the prometheus.yml in `directory`."""
    argv = ["prometheus", "--config.file=prometheus.yml", "--storage.tsdb.path=data"]
    argv.append(f"--web.listen-address={LOOPBACK}:0")
    log = directory / "prometheus.log"
    with log.open("w") as file, subprocess.Popen(argv, cwd=directory, stderr=file) as process:
        try:
            until(lambda: "ready to receive" in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            sockets = psutil.Process(process.pid).net_connections()
            (port,) = (each.laddr.port for each in sockets if each.status == psutil.CONN_LISTEN)
            yield Prometheus(port, directory)
        finally:
            process.kill()
