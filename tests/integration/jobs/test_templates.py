"""Templates of jobs that run as host processes."""

import pytest

from tests.kit.stopping import stopping_host
from tests.kit.templates import SidecarTemplateContract, apply, scale_backend
from tests.kit.waiting import until


@pytest.fixture
def host(tmp_path):
    with stopping_host(tmp_path, {}, {}) as made:
        yield made


class TestHostProcesses(SidecarTemplateContract):
    def test_each_job_gets_the_outcome_of_its_own_template(self, host):
        scale_backend(host, 1)
        count = '{{ endpoints("backend") | length }}'
        fragile = {"path": "n", "text": '\n{{ 7 // (2 - endpoints("backend") | length) }}'}
        quick = {"update": {"stable_for": "0s"}}
        apply(host, "restarted", templates=[{"env": "N", "text": count}], **quick)
        apply(host, "deaf", templates=[{"path": "n", "text": count, "on_change": "HUP"}])
        apply(host, "fragile", templates=[fragile | {"on_change": "none"}])
        apply(
            host,
            "endless",
            type="batch",
            templates=[{"path": "n", "text": "\n{{ 9 ** (9 ** 9) }}"}],
        )
        until(lambda: all(host.status(each)["ready"] for each in ("restarted", "deaf", "fragile")))

        scale_backend(host, 2)

        def output_in(name, command):
            [task] = host.status(name)["tasks"]
            return host.cluster.cli("exec", task["task_id"], "--", "sh", "-c", command).out.strip()

        until(lambda: host.status("restarted")["ended"] and host.status("endless")["ended"])
        until(lambda: "warning" in host.status("deaf") and "warning" in host.status("fragile"))
        assert output_in("restarted", "echo $N") == output_in("deaf", "cat n") == b"2"
        assert output_in("fragile", "cat n") == b"7"
        assert "does not handle SIGHUP" in host.status("deaf")["warning"]
        assert "template 'n': line 2: " in host.status("fragile")["warning"]
        assert "line 2: takes more than 1 s" in host.status("endless")["ended"][0]["message"]
        assert host.status("deaf")["ended"] == host.status("fragile")["ended"] == []
