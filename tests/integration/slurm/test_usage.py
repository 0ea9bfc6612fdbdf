"""The peak memory and CPU time of real jobs, in `JobClient` and in the commands."""

import re
import subprocess
import sys

import psutil
import pytest

from frameworks.jobs.client import JobClient
from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.waiting import LIMIT_S, until

MB = 2**20
# Use 100 MB and 0.3 CPU seconds, create the file "used", and wait for the files in the arguments.
PROGRAM = """
import os, sys, time
data = b"x" * (100 << 20)
while time.process_time() < 0.3:
    pass
open("used", "w").close()
while not all(map(os.path.exists, sys.argv[1:])):
    time.sleep(0.02)
"""
USE = f"{sys.executable} use.py"
WAIT = "until [ -e end ]; do sleep 0.05; done"


class Site:
    def __init__(self, cluster, client, flags):
        self.cluster, self.client, self.home = cluster, client, cluster.directory
        # Without periodic samples, every figure has to come from the task's exit.
        self.agent = cluster.start_agent(usage_sample_interval="0s", tasks_on_exit="keep", **flags)
        (self.home / "use.py").write_text(PROGRAM)

    def submit(self, command, mem=500):
        return self.client.submit({"command": f"cd {self.home}; {command}", "mem": mem}).number

    def wait_for(self, name):
        until((self.home / name).exists)

    def result(self, number):
        until(lambda: self.client.submission(number).end_time)
        return self.client.submission(number).records[0]

    def shell(self, code):
        env = {"PATH": f"{self.home}/bin:/usr/bin:/bin", "MESOS_PY_MASTER": self.cluster.address}
        argv = ["bash", "-ec", f"exec 2>&1; {code}"]
        return subprocess.check_output(argv, cwd=self.home, env=env, text=True, timeout=LIMIT_S)


@pytest.fixture(params=["posix", "cgroups"])
def site(request, tmp_path, lacking):
    flags = {}
    if request.param == "cgroups":
        if (what := cgroup_host.missing_prerequisite()) is not None:
            lacking(what)
        flags = {"isolation": "cgroups", "cgroups_root": cgroup_host.ROOT}
    with Cluster(tmp_path) as cluster, JobClient(cluster.address) as client:
        yield (site := Site(cluster, client, flags))
        # Otherwise the cluster would wait for the job scheduler to exit, as if it were a task.
        assert site.agent.stop() == 0
    if flags:
        assert cgroup_host.remove_all() == []


def assert_counts_the_program(record):
    assert record.peak_memory, record
    assert 100 * MB < record.peak_memory < 180 * MB
    assert record.cpu_time >= 0.29


def test_peak_of_a_short_task_excludes_page_cache(site):
    number = site.submit(f"head -c 200M /dev/zero >big; {USE}; rm big")
    assert_counts_the_program(site.result(number))


def test_cancelled_task_has_its_usage(site):
    number = site.submit(f"{USE} never & wait")
    site.wait_for("used")
    site.client.cancel(number)
    assert_counts_the_program(site.result(number))


@pytest.mark.parametrize("site", ["cgroups"], indirect=True)
def test_peak_after_an_oom_kill_is_the_limit(site):
    part = f"({USE} end; echo $? >> end)"
    record = site.result(site.submit(f"{part} | {part}", mem=150))
    assert "137" in (site.home / "end").read_text().split()
    assert record.peak_memory == pytest.approx(150 * MB, rel=0.05)


@pytest.mark.parametrize("command", [USE, f"setsid {USE} never >/dev/null 2>&1 &"])
def test_programs_of_exec_sessions_count(site, command):
    number = site.submit(f"touch started; {WAIT}")
    site.wait_for("started")
    ended = site.cluster.cli("exec", str(number), "--", "sh", "-c", f"cd {site.home}; {command}")
    assert ended.code == 0, ended
    site.wait_for("used")
    (site.home / "end").touch()
    assert_counts_the_program(site.result(number))


def test_task_that_ends_while_its_agent_is_down_has_its_usage(site):
    number = site.submit(f"echo $$ >pid; {USE} end")
    site.wait_for("used")
    site.agent.kill()
    (site.home / "end").touch()
    until(lambda: not psutil.pid_exists(int((site.home / "pid").read_text())))
    site.agent.start()
    assert_counts_the_program(site.result(number))


def test_sampled_peak_of_two_processes_survives_an_agent_restart(site):
    number = site.submit(f"mkdir second; cp use.py second; {USE} end | (cd second; {USE} ../end)")
    # Sample only the full size, because growth of less than 5% causes no further checkpoint.
    site.wait_for("used")
    site.wait_for("second/used")
    until(lambda: any((e.peak_memory or 0) > 200 * MB for e in site.client.usage(number).values()))
    site.result(site.submit("true"))  # Make the agent write its checkpoint.
    site.agent.kill()
    (site.home / "end").touch()
    site.agent.start()
    assert site.result(number).peak_memory > 200 * MB


@pytest.mark.parametrize("site", ["posix"], indirect=True)
def test_commands_show_the_usage_of_a_running_and_an_ended_job(site):
    assert site.cluster.cli("slurm", "install", str(site.home / "bin")).code == 0
    number = int(site.shell(f"sbatch --parsable --mem=1G --wrap '{USE} end'"))
    site.wait_for("used")
    live = site.shell(f"sstat -anP -j {number},{number}.0 -o JobID,MaxRSS")
    assert re.fullmatch(rf"{number}\.batch\|1\d{{5}}K\n{number}\.0\|1\d{{5}}K\n", live)
    (site.home / "end").touch()
    site.result(number)

    assert re.search(r"Memory Efficiency: 1\d\.\d\d% of 1.00 GB", site.shell(f"seff {number}"))
    assert re.search(rb"1\d\d\.\d MB", site.cluster.cli("job", "status", str(number)).out)
    assert "No steps running" in site.shell(f"sstat {number}")
    assert site.shell("sacctmgr -nP show qos format=name,odd,odder").splitlines() == [
        "sacctmgr: warning: fields that mesos-py does not have are empty: odd, odder",
        "normal||",
    ]
