"""`logs` and `signal` on whole runs and on the tasks of other frameworks, with real daemons."""

import subprocess

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.local import MESOS_PY, environment
from tests.kit.waiting import LIMIT_S


def test_logs_follow_a_held_sweep_through_a_signal_and_retries_until_it_ends(tmp_path):
    # Each index fails on SIGUSR1, and its second attempt succeeds.
    command = (
        f"mark={tmp_path}/tried$MESOS_PY_INSTANCE; "
        "if [ -e $mark ]; then echo second; echo warning >&2; exit; fi; "
        "touch $mark; trap 'exit 1' USR1; echo first; while :; do sleep 0.05; done"
    )
    job = {"name": "sweep", "command": command, "instances": 2, "retries": 1, "cpus": 0.1}
    with Cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        cluster.start_agent()
        number = client.submit(job, hold=True).number
        argv, env = [*MESOS_PY, "logs", "-f", str(number)], environment(cluster.address)
        with subprocess.Popen(
            argv, env=env, bufsize=0, stdout=subprocess.PIPE, stderr=subprocess.PIPE
        ) as logs:
            try:
                assert b"waiting" in logs.stderr.readline()
                assert cluster.cli("job", "release", "sweep").code == 0
                first = {logs.stdout.readline() for _ in range(2)}
                assert first == {b"1_0 | first\n", b"1_1 | first\n"}
                assert cluster.cli("signal", "USR1", "sweep").out.count(b"sent SIGUSR1") == 2
                out, err = logs.communicate(timeout=LIMIT_S)
            finally:
                logs.kill()
        assert logs.returncode == 0
        assert sorted(out.splitlines()) == [b"1_0 | second", b"1_1 | second"]
        assert {b"1_0 | warning", b"1_1 | warning"} <= set(err.splitlines())


def test_task_of_another_framework_is_found_by_id_and_name_with_jobs_off(tmp_path):
    with Cluster(tmp_path, jobs="off") as cluster:
        cluster.start_agent()
        with Framework(cluster.address, "sdk") as framework:
            framework.launch("echo out; echo err >&2", task_id="etl-17", name="load")
            cluster.wait_for_history(framework.id)
        # After the restart, only the history knows the task.
        cluster.restart_master()
        cluster.wait_until(lambda: cluster.cli("logs", "etl-17").code == 0)
        for words in (["etl-17"], ["load"], ["etl", "--framework", framework.id]):
            ended = cluster.cli("logs", *words)
            assert (ended.code, ended.out, ended.err) == (0, b"out\n", "err\n")
        assert "needs --framework" in cluster.cli("logs", "etl").err
