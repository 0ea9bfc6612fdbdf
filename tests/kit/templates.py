"""The behaviour of templates, to be tested on each runtime."""

import base64
import socket

from tests.kit.waiting import until

# The handler is installed only once the file lists a second address, so a signal must wait for it.
READER = """
echo "$GREETING"; cat "$FILE"
until grep -q , "$FILE"; do sleep 0.05; done
trap 'cat "$FILE"' HUP
sleep 1000 &
while :; do wait; done
"""
SMALL = {"type": "service", "cpus": 0.1, "mem": 64, "kill_grace": "1s"}
FIXED_PORT = {"ports": [{"name": "http", "host": 31500}], "drain": "0s"}


def apply(host, name, secrets=None, **fields):
    job = {"name": name, "command": "exec sleep 1000", **SMALL, **fields}
    host.client.request("POST", "/jobs", body={"job": job, "secrets": secrets or {}})


def deploy(host, outcome="complete", **fields):
    """Apply the job "app", wait for the outcome of its update, and return its task."""
    apply(host, "app", update={"stable_for": "0s", "failures": 1}, **host.fields | fields)
    until(lambda: host.status("app")["update"]["state"] == outcome)
    [task] = host.status("app")["tasks"]
    return task


def scale_backend(host, count):
    """Return the ports of the backend's instances, separated by commas."""
    apply(host, "backend", instances=count, ports=[{"name": "http"}], drain="0s")
    until(lambda: host.status("backend")["ready"] == count)
    return ",".join(str(t["ports"]["http"]) for t in host.status("backend")["tasks"] if t["ready"])


class TemplateContract:
    """The tests that every runtime passes. A subclass provides the `stopping_host` as `host`."""

    def test_file_follows_the_endpoints_with_a_signal_also_after_an_agent_restart(self, host):
        path = "/etc/lb/ports" if "image" in host.fields else "lb/ports"
        ports = '{{ endpoints("backend") | map(attribute="port") | join(",") }}\n'
        expected = ["reader 0: hello world", scale_backend(host, 1)]
        apply(
            host,
            "reader",
            {"env": {"WORD": "hello"}, "files": {"key": base64.b64encode(b"world").decode()}},
            command=READER,
            env={"FILE": path},
            secret_env=["WORD"],
            secret_files={"key": "key"},
            templates=[
                {
                    "env": "GREETING",
                    "text": "{{ job }} {{ index }}: {{ secrets.WORD }} {{ secrets.key }}",
                },
                {"path": path, "text": ports, "on_change": "SIGHUP"},
            ],
            **host.fields,
        )
        until(lambda: host.status("reader")["ready"])
        [task] = host.status("reader")["tasks"]
        until(lambda: host.output(task) == expected)

        expected.append(scale_backend(host, 2))
        until(lambda: host.output(task) == expected)

        host.cluster.agents[0].kill()
        host.cluster.agents[0].start()
        shorter = scale_backend(host, 1)
        until(lambda: host.output(task)[len(expected) :][-1:] == [shorter])
        assert host.status("reader")["ended"] == []
        if "image" in host.fields:
            [file] = host.cluster.agents[0].work_dir.glob("secrets/*/mounted/*")
            assert [each.stat().st_mode & 0o777 for each in (file, file.parent)] == [0o444, 0o700]

    def test_rendered_script_is_executable(self, host):
        script = {"path": "run.sh", "text": "#!/bin/sh\necho {{ job }}\nexec sleep 1000\n"}
        task = deploy(host, command="exec ./run.sh", templates=[script])
        until(lambda: host.output(task) == ["app"])

    def test_edited_template_is_reloaded_and_rolled_back_across_an_agent_restart(self, host):
        def edit(word, outcome="complete"):
            text = word + ' {{ endpoints("backend") | length }}\n'
            templates = [{"path": "f", "text": text, "on_change": "HUP"}]
            command = "trap 'cat f' HUP; cat f; sleep 1000 & while :; do wait; done"
            return deploy(host, outcome, command=command, templates=templates)

        task = edit("one")
        until(lambda: host.output(task) == ["one 0"])
        edit("two")
        edit("{{ 1 // index }}", "rolled_back")
        assert "template 'f': line 1: " in host.status("app")["update"]["message"]

        host.cluster.agents[0].kill()
        host.cluster.agents[0].start()
        scale_backend(host, 1)
        until(lambda: host.output(task) == ["one 0", "two 0", "two 1"])
        host.cli("job", "rollback", "app", "--version", "1")

        until(lambda: host.output(task) == ["one 0", "two 0", "two 1", "one 1"])
        assert host.status("app")["ended"] == []

    def test_missing_download_fails_the_update_while_a_fixed_port_still_serves(self, host, request):
        closed = socket.socket()
        request.addfinalizer(closed.close)
        closed.bind(("127.0.0.1", 0))
        task = deploy(host, **FIXED_PORT)
        broken = {"cannot fetch": {"uris": ["/no/such/file"]}}
        if "image" in host.fields:
            broken["missing:1"] = {"image": f"127.0.0.1:{closed.getsockname()[1]}/missing:1"}

        for message, fields in broken.items():
            assert deploy(host, "rolled_back", **FIXED_PORT, **fields)["task_id"] == task["task_id"]
            assert message in host.status("app")["update"]["message"]

        assert deploy(host, **FIXED_PORT, uris=[__file__])["task_id"] != task["task_id"]


class SidecarTemplateContract(TemplateContract):
    """Further tests for the runtimes that have sidecars."""

    def test_main_program_and_sidecar_each_get_only_their_own_signal(self, host):
        program = """
        cd "$MESOS_SANDBOX"
        trap 'echo $MESOS_PY_PROCESS HUP $(cat a)' HUP
        trap 'echo $MESOS_PY_PROCESS USR1 $(cat b)' USR1
        sleep 1000 & while :; do wait; done
        """
        count = {"text": '{{ endpoints("backend") | length }}'}
        apply(
            host,
            "pair",
            command=["sh", "-c", program],
            setup=[{"name": "step", "command": 'echo step $(cat "$MESOS_SANDBOX/a")'}],
            sidecars=[{"name": "proxy", "command": program}],
            templates=[
                count | {"path": "a", "on_change": "HUP"},
                count | {"path": "b", "on_change": "USR1", "sidecar": "proxy"},
            ],
            **host.fields,
        )
        until(lambda: host.status("pair")["ready"])
        [task] = host.status("pair")["tasks"]

        scale_backend(host, 1)

        until(lambda: len(host.output(task)) >= 3)
        assert sorted(host.output(task)) == ["main HUP 1", "proxy USR1 1", "step 0"]
