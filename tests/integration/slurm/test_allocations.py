"""salloc, and srun outside of a job."""

import subprocess

from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.terminal import Terminal
from tests.kit.waiting import LIMIT_S

ENDED = "await '! squeue -h | grep .'"


def test_srun_is_a_job_whose_tasks_have_the_callers_limits_on_every_node(shell):
    assert shell("""
    ulimit -Sn 333
    srun -J limits -N2 --ntasks-per-node=1 -l bash -c \
        'echo $(ulimit -n) $SLURM_NTASKS_PER_NODE $(squeue -hj $SLURM_JOB_ID -o %j)' | sort
    sacct -XnP --name limits -o State,NNodes
    """) == ["0: 333 1 limits", "1: 333 1 limits", "COMPLETED|2"]


def test_salloc_runs_its_command_locally_and_ends_with_its_code(shell):
    script = "echo $SLURM_NTASKS ${SLURM_PROCID-local}; srun printenv SLURM_JOB_NUM_NODES; exit 3"
    code = "salloc -J held -n2 bash job.sh || echo $?; sacct -XnP --name held -o State,ExitCode"
    assert shell(code, script) == ["2 local", "1", "1", "3", "FAILED|3:0"]


def test_step_and_exec_enter_a_running_job(shell, tmp_path):
    assert shell(f"""
    id=$(A=job sbatch --parsable -n2 --wrap 'touch ran; exec sleep 600')
    await 'cat ran && squeue -hj $id -o %T | grep RUNNING'
    A=own srun --jobid $id sh -c 'echo $A $SLURM_NTASKS'
    mesos-py exec $id 'echo $PWD $SLURM_NTASKS'
    scancel $id; {ENDED}; srun --jobid $id true 2>&1 | grep -o 'Job is.*'
    """) == ["own 1", f"{tmp_path} 2", "Job is CANCELLED"]


def test_cancelled_srun_shows_its_last_output_and_fails(shell):
    script = "trap 'echo saved; exit 0' TERM; echo $SLURM_JOB_ID > id; sleep 600 & wait"
    code = "srun bash job.sh & await 'grep . id'; scancel $(cat id); wait $! || echo $?"
    assert shell(code, script) == ["saved", "1"]


def test_killed_srun_leaves_no_job(shell):
    assert shell(f"""
    srun -J killed --hold true 2>err & await 'grep queued err'; kill -KILL $!; {ENDED}
    sacct -XnP --name killed -o State
    """) == ["CANCELLED"]


def test_step_ends_its_tasks_at_its_deadlines(shell):
    script = """
    srun -W1 sh -c 'exec sleep $((SLURM_PROCID * 600))'; echo $?
    srun -t 0:01 sleep 600; echo $?
    """
    assert shell("sbatch -QW -n2 -o out -e err job.sh; cat out", script) == ["137", "143"]


def test_interactive_shell_has_a_terminal_and_starts_steps(env, tmp_path):
    argv = ["-N2", "--pty", "bash", "--norc", "-i"]
    with Terminal("", *argv, program=["srun"], env=env, cwd=tmp_path) as terminal:
        assert terminal.value("$(srun -i none printenv SLURM_NODEID | sort | xargs)") == "0 1"
        terminal.resize(31, 97)
        terminal.type("until stty size | grep 97; do sleep 0.1; done\r")
        terminal.expect("31 97")
        terminal.type("sh -c 'echo be''gun; exec sleep 600'\r")
        terminal.expect("begun")
        terminal.type("\x03")
        terminal.expect("^C")
        assert terminal.value("$?") == "130"
        terminal.type("exit 4\r")
        assert terminal.process.wait(LIMIT_S) == 4
        assert terminal.is_restored()


def test_srun_loses_nothing_in_restarts_of_the_master_and_the_agent(env, tmp_path):
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    with Cluster(tmp_path) as cluster:
        agent = cluster.start_agent(tasks_on_exit="keep")
        env |= {"MESOS_PY_RELAY": "always", "MESOS_PY_MASTER": cluster.address}
        with subprocess.Popen(["srun", "cat"], env=env, cwd=tmp_path, bufsize=0, **pipes) as srun:
            srun.stdin.write(b"before\n")
            assert srun.stdout.readline() == b"before\n"
            for daemon in (cluster.master, agent):
                daemon.kill()
                srun.stdin.write(b"during\n")
                daemon.start()
                assert srun.stdout.readline() == b"during\n"
            assert srun.communicate(b"after\n", LIMIT_S)[0] == b"after\n"
        assert (srun.returncode, agent.stop()) == (0, 0)


def test_short_srun_reports_the_memory_of_its_task(shell):
    (peak,) = shell("""
    srun -J measured "$PYTHON" -c 'b"x" * (100 << 20)'
    sacct -nP --name measured --noconvert -o MaxRSS | grep .
    """)
    assert int(peak) > 100 << 20


def test_task_that_does_not_read_lets_the_others_read_all_input(shell):
    script = "[ $SLURM_PROCID = 1 ] || { wc -c; touch end; }; until [ -e end ]; do sleep 0.05; done"
    assert shell("head -c 3000000 /dev/zero | srun -n2 bash job.sh", script) == ["3000000"]


def test_kill_on_bad_exit_lets_the_other_tasks_save(shell):
    script = """
    [ $SLURM_PROCID = 1 ] || { until [ -e ready ]; do sleep 0.05; done; exit 4; }
    trap 'echo saved; exit 0' TERM; touch ready; sleep 600 & wait
    """
    assert shell("srun -K -n2 bash job.sh || echo $?", script) == ["saved", "4"]


def test_gpu_agent_in_two_partitions_runs_jobs_of_each(shell, tmp_path):
    code = """
    srun -p short -n2 --gres=gpu:2 printenv CUDA_VISIBLE_DEVICES SLURM_STEP_GPUS | xargs
    srun -p long -c2 echo long; srun -c3 true 2>&1 | grep -o 'half of a GPU node'
    """
    with Cluster(tmp_path) as cluster:
        flags = {"devices": "gpus", "attributes": "partition:{short,long}"}
        cluster.start_agent(resources="cpus:4;mem:4096;gpus:2", **flags)
        found = shell(code, MESOS_PY_MASTER=cluster.address)
    assert found == ["0,1 0,1 0,1 0,1", "long", "half of a GPU node"]


def test_oom_kill_on_another_node_ends_the_job_as_out_of_memory(shell, tmp_path, lacking):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    program = 'import os; b"x" * (int(os.environ["SLURM_PROCID"]) * 400 << 20)'
    code = f"srun -N2 --mem=200 $PYTHON -c '{program}' || true; await '! squeue -h | grep .'"
    with Cluster(tmp_path) as cluster:
        for name in ("127.0.0.2", "127.0.0.3"):
            flags = {"isolation": "cgroups", "cgroups_root": cgroup_host.ROOT}
            cluster.start_agent(name, "cpus:1;mem:512;ports:[29700-29709]", **flags)
        found = shell(f"{code}; sacct -XnPo State", MESOS_PY_MASTER=cluster.address)
    assert cgroup_host.remove_all() == []
    assert found == ["OUT_OF_MEMORY"]
