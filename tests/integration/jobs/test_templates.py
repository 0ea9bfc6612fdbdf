"""Templates of jobs that run as host processes."""

import pytest

from tests.kit.stopping import stopping_host
from tests.kit.templates import FIXED_PORT, SidecarTemplateContract, apply, deploy, scale_backend
from tests.kit.waiting import until

JOB_FILE = """
name = "app"
type = "service"
command = "cat code; exec sleep 1000"
files = ["code"]
drain = "0s"
ports = [{ name = "http", host = 31500 }]
update = { stable_for = "0s" }
templates = [{ path = "f", text = "TEXT", on_change = "HUP" }]
"""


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

    def test_edit_rolls_back_if_the_program_does_not_handle_the_signal(self, host):
        template = {"path": "f", "on_change": "HUP"}
        task = deploy(host, templates=[template | {"text": "old"}])

        deploy(host, "rolled_back", templates=[template | {"text": "new"}])

        assert "does not handle SIGHUP" in host.status("app")["update"]["message"]
        assert host.cluster.cli("exec", task["task_id"], "--", "cat", "f").out == b"old"

    def test_successor_uses_the_file_that_was_fetched_before_the_stop(self, host, tmp_path):
        (source := tmp_path / "model").write_text("weights\n")
        command = f"trap 'rm {source}; exit' TERM; echo up; sleep 1000 & wait"
        old = deploy(host, command=command, **FIXED_PORT)
        until(lambda: host.output(old) == ["up"])

        uris = [{"uri": str(source), "cache": True}]
        new = deploy(host, command="cat model; exec sleep 1000", uris=uris, **FIXED_PORT)

        until(lambda: host.output(new) == ["weights"])
        assert not source.exists()

    def test_cli_updates_the_files_and_reports_a_reload_of_a_fixed_port_job(self, host, tmp_path):
        def apply_file(code, text, *options):
            (tmp_path / "code").write_text(code)
            (tmp_path / "app.toml").write_text(JOB_FILE.replace("TEXT", text))
            done = host.cluster.cli("job", "apply", str(tmp_path / "app.toml"), *options)
            assert done.code == 0, done
            return done.out.decode()

        apply_file("v1", "a")
        until(lambda: host.status("app")["ready"])
        assert "1 instance will restart" in apply_file("v2", "a")
        until(lambda: host.status("app")["update"]["state"] == "complete")
        until(lambda: host.output(host.status("app")["tasks"][0]) == ["v2"])

        plan = apply_file("v2", "b", "--dry-run")
        assert plan.endswith("1 instance would reload templates without a restart\n")
