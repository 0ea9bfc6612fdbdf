"""The tests of set-up steps and sidecars, to be run on each runtime."""

import base64

import psutil
import pytest

from tests.kit.waiting import gone, until

IDLE = "while :; do sleep 1 & wait; done"


def awaiting(file):
    return f"until [ -e {file} ]; do sleep 0.05; done"


def logger(**fields):
    """Return a sidecar that creates the file `up`, and says when it gets its stop signal."""
    command = f"trap 'echo sidecar stopped; exit 9' HUP; : >up; {IDLE}"
    return {"name": "logs", "command": command, "kill_signal": "HUP", **fields}


def apply(host, secret=None, **fields):
    """Apply the job "pod". With a `secret`, the job has the secret file "key"."""
    job = {"name": "pod", "type": "batch", "kill_grace": "5m", **host.fields, **fields}
    body = {"job": job}
    if secret:
        job["secret_files"] = {"key": "key"}
        body["secrets"] = {"files": {"key": base64.b64encode(secret).decode()}}
    host.client.request("POST", "/jobs", body=body)


def printed(host, line):
    """Wait until the job's task has printed a line, and return the task."""
    until(lambda: any(line in host.output(each) for each in host.status("pod")["tasks"]))
    return host.status("pod")["tasks"][0]


def sandbox_file(host, name):
    return next(host.cluster.agents[0].work_dir.glob("agents/*/*/*/*/*/runs/latest")) / name


def processes(host):
    prefix = f"{host.cluster.agents[0].work_dir}/"
    found = psutil.process_iter(["environ"], ad_value={})
    return [e for e in found if e.info["environ"].get("MESOS_DIRECTORY", "").startswith(prefix)]


def ended(host):
    """Wait until the job's task has ended and has left nothing behind, and return the task."""
    until(lambda: host.status("pod")["ended"])
    work_dir, kinds = host.cluster.agents[0].work_dir, ("bundles", "supervisors", "secrets")
    until(lambda: not any(list(work_dir.glob(f"{each}/*")) for each in kinds))
    until(lambda: not processes(host))
    return host.status("pod")["ended"][0]


class SidecarContract:
    """The tests that every runtime passes. A subclass provides a `StoppingHost` as `host`."""

    def test_steps_run_in_order_and_a_crashed_sidecar_restarts_and_stops_last(self, host):
        crashing = logger()
        crashing["command"] = "[ -e once ] || { : >once; exit 4; }; " + crashing["command"]
        apply(
            host,
            b"secret",
            env={"A": "job", "B": "job"},
            setup=[
                {"name": "one", "command": "echo $A $B $(cat key)", "env": {"B": "own"}},
                {"name": "two", "command": ["echo", "two"]},
            ],
            sidecars=[crashing],
            command=f"{awaiting('up')}; echo main $B >/dev/stdout; exit 3",
        )

        task = ended(host)

        assert host.output(task) == ["job own secret", "two", "main job", "sidecar stopped"]
        assert task["exit_code"] == 3
        assert "sidecar 'logs' exited with status 4" in task["message"]

    def test_output_filters_of_a_step_and_of_the_command_finish(self, host):
        script = "mkfifo {0}; (sleep 0.3; cat) < {0} & exec > {0}; echo {0}"
        apply(
            host,
            setup=[{"name": "one", "command": script.format("step")}],
            command=script.format("main"),
        )

        assert host.output(ended(host)) == ["step", "main"]

    @pytest.mark.parametrize(("code", "output"), [(0, ["main"]), (5, [])])
    def test_step_can_use_a_sidecar_that_starts_before_it(self, host, code, output):
        steps = [
            {"name": "first", "command": "[ ! -e up ]"},
            {"name": "migrate", "command": f"{awaiting('up')}; exit {code}"},
        ]
        apply(host, setup=steps, sidecars=[logger(before="migrate")], command="echo main")

        task = ended(host)

        assert (task["exit_code"], host.output(task)) == (code, [*output, "sidecar stopped"])

    def test_sidecar_that_keeps_exiting_fails_the_update(self, host):
        apply(
            host, type="service", sidecars=[logger(command="exit 4")], command=IDLE, kill_grace="1s"
        )

        until(lambda: host.status("pod")["update"]["state"] in ("failed", "complete"))

        assert "sidecar 'logs' exited with status 4" in host.status("pod")["update"]["message"]

    def test_failed_step_fails_the_instance_with_its_name_and_code(self, host):
        steps = [{"name": "initdb", "command": "exit 5"}, {"name": "next", "command": "echo no"}]
        apply(host, setup=steps, sidecars=[logger()], command="echo no")

        task = ended(host)

        assert "Set-up step 'initdb' exited with status 5" in task["message"]
        assert (task["exit_code"], host.output(task)) == (5, [])

    def test_stop_during_a_step_is_graceful_and_skips_the_main_command(self, host):
        command = f"trap 'echo saved; exit 0' TERM; echo step; {IDLE}"
        apply(host, setup=[{"name": "slow", "command": command}], command="echo no")
        assert not printed(host, "step")["ready"]
        until(lambda: "running set-up step 'slow'" in str(host.status("pod")["waits"]))
        assert b"step" in host.cluster.cli("job", "logs", "pod").out

        host.cli("job", "stop", "pod")

        assert host.output(ended(host)) == ["step", "saved"]

    def test_signals_and_checks_reach_the_main_program_after_an_agent_restart(self, host):
        traps = "trap 'echo noticed' USR1; trap 'echo main stopped; exit' USR2"
        apply(
            host,
            type="service",
            env={"A": "job"},
            setup=[{"name": "slow", "command": f"echo step; {awaiting('go')}"}],
            sidecars=[logger()],
            command=f"{traps}; {awaiting('up')}; echo main; {IDLE}",
            kill_signal="USR2",
            health={"command": '[ "$A" = job ]', "delay": "0s", "interval": "1s", "grace": "5m"},
        )
        printed(host, "step")
        host.cluster.agents[0].kill()
        sandbox_file(host, "go").touch()
        printed(host, "main")
        host.cluster.agents[0].start()
        until(lambda: host.status("pod")["tasks"][0]["ready"])

        host.cli("job", "signal", "pod", "USR1")
        printed(host, "noticed")
        host.cli("job", "stop", "pod")

        lines = host.output(ended(host))
        assert lines == ["step", "main", "noticed", "main stopped", "sidecar stopped"]

    @pytest.mark.extended
    def test_step_that_exceeds_its_timeout_fails_even_if_it_exits_with_0(self, host):
        step = {"name": "slow", "command": f"trap 'exit 0' TERM; {IDLE}", "timeout": "1s"}
        apply(host, setup=[step], command="echo no")

        task = ended(host)

        assert "Set-up step 'slow' exceeded its timeout of 1s" in task["message"]
        assert task["exit_code"] == 124

    @pytest.mark.extended
    def test_step_without_its_program_fails_with_127(self, host):
        apply(host, setup=[{"name": "typo", "command": ["absent"]}], command="echo no")

        assert ended(host)["exit_code"] == 127

    @pytest.mark.extended
    @pytest.mark.parametrize("is_stopped", [False, True])
    def test_sidecar_that_ignores_its_signal_is_killed_with_its_daemon(self, host, is_stopped):
        stubborn = logger(command=f"trap '' HUP TERM; (setsid sleep 1000 &); : >up; {IDLE}")
        command = f"{awaiting('up')}; echo main; {IDLE if is_stopped else ''}"
        apply(host, sidecars=[stubborn], command=command, kill_grace="1s")

        if is_stopped:
            host.cli("kill", printed(host, "main")["task_id"])

        assert ended(host)["exit_code"] in ((137, 143) if is_stopped else (0,))

    @pytest.mark.extended
    def test_daemon_of_the_main_program_stops_before_the_sidecar(self, host):
        daemon = f"trap 'echo daemon stopped; exit' TERM; echo main; {IDLE}"
        command = f'{awaiting("up")}; (setsid sh -c "$DAEMON" &); exec sleep 1000'
        apply(host, sidecars=[logger()], command=command, env={"DAEMON": daemon})

        host.cli("kill", printed(host, "main")["task_id"])

        assert host.output(ended(host)) == ["main", "daemon stopped", "sidecar stopped"]

    @pytest.mark.extended
    @pytest.mark.parametrize("agent_dies", [False, True])
    def test_killed_sidecar_restarts_after_the_warden_has_died(self, host, agent_dies):
        command = f"{awaiting('up')}; rm up; echo main; {awaiting('up')}; exit 7"
        apply(host, sidecars=[logger()], command=command)
        printed(host, "main")
        agent, found = host.cluster.agents[0], processes(host)
        [supervisor] = [each for each in found if "MESOS_PY_PROCESS" not in each.info["environ"]]
        warden = supervisor.parent()
        if agent_dies:
            agent.kill()
        warden.kill()
        until(lambda: gone(warden.pid))
        if agent_dies:
            agent.start()

        next(e for e in supervisor.children() if e.environ()["MESOS_PY_PROCESS"] == "logs").kill()

        task = ended(host)
        assert (task["exit_code"], host.output(task)) == (7, ["main", "sidecar stopped"])
