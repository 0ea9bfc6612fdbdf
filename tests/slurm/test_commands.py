"""Nextflow's directives, queries without a leader, and the separation of tenants."""

import json

import pytest

from tests.kit.security import request
from tests.kit.waiting import until

NEXTFLOW = """#!/bin/bash
#SBATCH -J nf-align_(1)
#SBATCH -o {home}/.command.log
#SBATCH --no-requeue
#SBATCH --signal B:USR2@30
#SBATCH -c 2
#SBATCH -t 00:01:00
#SBATCH --mem 1024M
trap 'echo $SECONDS > notice' USR2
sleep 600 &
wait
wait
"""


def test_nextflow_script_gets_its_notice_in_the_shell_and_times_out(shell):
    (shell.home / ".command.run").write_text(NEXTFLOW.format(home=shell.home))

    number = shell.run("sbatch --wait .command.run > reply; cat reply").split()[-1]

    assert 20 <= int(shell.run("cat notice")) <= 40
    for selection in ("-u $USER", "--only-job-state"):
        assert f"{number} TO" in shell.run(f"squeue --noheader -o '%i %t' -t all {selection}")


def test_queries_fail_and_print_nothing_without_a_leader(site, shell):
    with site.without_leader():
        error = shell.run("squeue >> out", code=1)
        shell.run("sacct -X >> out", code=1)

    assert error.startswith("slurm_load_jobs error: Unable to contact slurm controller")
    assert shell.run("cat out") == ""


def start_job(shell):
    """Start a job, and return its number and its token."""
    script = "echo $MESOS_PY_JOB_TOKEN > new; mv new token; exec sleep 600"
    number = shell.run(f"PASSWORD=swordfish sbatch --parsable --wrap '{script}'")
    until((shell.home / "token").exists)
    until(lambda: shell.run(f"squeue -h -j {number} -o %t") == "R")
    return number, shell.run("cat token")


@pytest.mark.needs("root")
@pytest.mark.parametrize("site", ["secure"], indirect=True)
def test_tenant_cannot_read_or_cancel_the_job_of_another(site, shell):
    cluster, other = site.cluster, site.shell("daemon")
    (number, _), (own, token) = start_job(shell), start_job(other)
    holder = cluster.anonymous().with_authorization(f"Bearer {token}")

    def ask(identity, path, body=None):
        return request(identity, cluster.http_port, f"/jobs/v1{path}", body)

    attempts = f"! scancel {number} && ! scontrol requeue {number} && ! scontrol show job {number}"
    other.run(attempts)
    other.run(f"sbatch --wait --wrap 'unset MESOS_PY_IDENTITY; {attempts}'")
    _, listing = ask(cluster.identity("admin"), f"/submissions?number={number}")
    export = f"/jobs/{json.loads(listing)['submissions'][0]['job']}:export"
    assert ask(holder, f"/submissions?number={own}")[0] == 200
    for identity, status in ((holder, 403), (cluster.identity("daemon"), 404)):
        assert ask(identity, f"/submissions/{number}:cancel", {})[0] == status
        assert ask(identity, export)[0] == status

    assert b"swordfish" not in listing + ask(cluster.identity("admin"), export)[1]
    assert shell.run(f"squeue -h -j {number} -o %t") == "R"


@pytest.mark.parametrize("site", ["secure"], indirect=True)
def test_job_without_an_identity_can_requeue_itself_but_not_submit(shell):
    script = """unset MESOS_PY_IDENTITY; rm -rf $HOME.id/*
        [ -e first ] || { touch first; scontrol requeue $SLURM_JOB_ID && sleep 600; }
        sbatch --wrap true; echo $? $SLURM_RESTART_COUNT > new; mv new result"""

    shell.run(f"sbatch --wrap '{script}'")

    until((shell.home / "result").exists)
    assert shell.run("cat result") == "1 1"
