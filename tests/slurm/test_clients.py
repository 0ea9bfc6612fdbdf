"""Released, unmodified clients of Slurm."""

import os
import time

import pytest

from tests.kit import zookeeper
from tests.kit.slurm.shell import USER
from tests.kit.slurm.site import CPUS, NODES
from tests.kit.waiting import until

PYTEST = "python -m pytest -q --tb=short -c /dev/null --noconftest -p no:cacheprovider"
SNAKEMAKE = (
    "snakemake -s $CLIENTS/Snakefile --executor slurm --jobs 2 "
    "--slurm-init-seconds-before-status-checks 2 --seconds-between-status-checks 2"
)
# Each of these runs clients/gated.sh once.
PROGRAMS = {
    "submitit": "python $CLIENTS/use_submitit.py calls",
    "snakemake": f"{SNAKEMAKE} gated",
    "psij": "python $CLIENTS/use_psij.py",
    "parsl": "python $CLIENTS/use_parsl.py",
    "parsl_srun": "python $CLIENTS/use_parsl.py srun",
    "dask": "python $CLIENTS/use_dask.py",
    "batchspawner": "python $CLIENTS/use_batchspawner.py",
}
# Longer than a query waits for a leader, so that the clients see queries fail.
OUTAGE_S = 12
WITH_STANDBY = pytest.param("zookeeper", marks=pytest.mark.needs(*zookeeper.NEEDS))


@pytest.mark.parametrize("client", PROGRAMS)
def test_client_runs_its_work_and_leaves_no_job(shell, client):
    shell.run(f"touch go; {PROGRAMS[client]}")

    assert shell.run("cat starts finished") == "start"
    until(lambda: not shell.run("squeue -h"))


@pytest.mark.parametrize("client", PROGRAMS)
@pytest.mark.parametrize("site", [WITH_STANDBY, "secure"], indirect=True)
def test_work_runs_once_if_the_leader_is_killed(site, shell, client):
    with shell.started(f"{PROGRAMS[client]} && test -e finished") as program:
        program.wait_for(shell.home / "starts")
        before = shell.run("squeue -h -t R,PD -o %i")

        with site.without_leader():
            time.sleep(OUTAGE_S)

        assert shell.run("squeue -h -t R,PD -o %i") == before != ""
        shell.run("touch go")
        program.finish()
    assert shell.run("cat starts") == "start"


@pytest.mark.parametrize("scenario", ["crash", "time_limit"])
def test_submitit_handles_an_unplanned_end(shell, scenario):
    shell.run(f"python $CLIENTS/use_submitit.py {scenario}")


def test_submitit_resumes_from_its_checkpoint_after_a_preemption(site, shell):
    with (
        shell.started("python $CLIENTS/use_submitit.py resume") as program,
        site.client() as client,
    ):
        program.wait_for(shell.home / "training")

        whole_cluster = {"cpus": CPUS, "instances": len(NODES), "gang": True}
        client.submit({"command": "true", "user": USER, "priority": 1, **whole_cluster})

        program.finish()


def test_hydra_multirun_completes(shell):
    shell.run("python $CLIENTS/use_hydra.py -m hydra/launcher=submitit_slurm +rate=1,2,3")

    assert shell.run("cat rate-*") == "012"


def test_snakemake_passes_its_own_suite(shell):
    assert "2 passed" in shell.run(f"{PYTEST} $CLIENTS/snakemake_suite.py")


def test_failing_rule_fails_a_snakemake_workflow(shell):
    assert "'FAILED'" in shell.run(f"{SNAKEMAKE} failing", code=1)
    assert (shell.home / "ran").exists()


def test_psij_passes_its_own_suite(shell):
    # test_nodefile.py needs a script that PSI/J does not distribute.
    files = f"{os.environ['PSIJ_SOURCE']}/tests/test_{{executor,resources,issue_435}}.py"
    options = "-p executor_test_params"
    # test_env_var leaves /tmp/t behind.
    cleanup = "[ -e /tmp/t ] || trap 'rm -f /tmp/t' EXIT"

    shell.run(f"{cleanup}; PYTHONPATH=$CLIENTS/psij_support {PYTEST} {options} {files}")


def test_reportseff_shows_the_memory_efficiency(shell):
    program = """python -c 'import time; data = bytes([1]) * 2**28; time.sleep(1)'"""
    job = shell.run(f'sbatch --parsable --wait --mem=1G --wrap "{program}"')

    report = shell.run(f"reportseff --parsable --format State,MemEff,CPUEff {job}")

    state, percent, _ = report.splitlines()[-1].split("|")
    assert state == "COMPLETED"
    assert 25 <= float(percent) < 35
