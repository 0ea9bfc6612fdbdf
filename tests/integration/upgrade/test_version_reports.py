"""Every daemon reports its release, without changing the version that Mesos clients parse."""

import json
import sys

from mesos_py.version import MESOS_VERSION, VERSION
from tests.compat import live
from tests.kit.cluster import Cluster


def test_daemons_and_commands_report_the_version(tmp_path):
    with Cluster(tmp_path, http_port_file=str(tmp_path / "http.port")) as cluster:
        cluster.start_agent("a")
        ports = {
            "master": int((tmp_path / "http.port").read_text()),
            "agent": cluster.agent_row("a").agent_info.http_port,
        }
        for daemon, port in ports.items():
            found = json.loads(live.get(port, "/version"))
            assert (found["mesos_py_version"], found["version"]) == (VERSION, MESOS_VERSION)
            metric = f'mesos_py_{daemon}_build_info{{version="{VERSION}"}} 1.0'
            assert metric in live.get(port, "/metrics")
        for command in ("version --remote", "agents"):
            rows = json.loads(live.cli(cluster, f"{command} --json"))
            assert {row["version"] for row in rows} == {VERSION}
        assert "VERSION" not in live.cli(cluster, "agents")
        with live.tracker(cluster, sys.executable) as port:
            assert f'mapreduce_build_info{{version="{VERSION}"}}' in live.get(port, "/metrics")
