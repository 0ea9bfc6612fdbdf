"""The installed commands against a real master and two agents."""

import asyncio
import re
import socket
import subprocess
import sys

import pytest

from frameworks.jobs.client import JobClient
from frameworks.slurm.commands.gang_key import new_key
from frameworks.slurm.core.environment import KEY_FILE
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node import channel, gang, host, memory

# A task that records its signals until SIGTERM.
LISTENER = """
import os, signal
wanted = {signal.SIGUSR1, signal.SIGUSR2, signal.SIGTERM}
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
with open("task" + os.environ["SLURM_PROCID"], "w", buffering=1) as log:
    while (number := signal.sigwait(wanted)) != signal.SIGTERM:
        print(number.name, file=log)
    print("saved", file=log)
"""


def test_script_gets_its_arguments_and_environment_and_returns_its_code(shell):
    code = r"""
    greet() { echo "hello $1"; }; export -f greet; export ODD=$'\xff'
    id=$(SLURM_NTASKS=9 sbatch --parsable -W job.sh 'a b') || echo $?
    cat slurm-$id.out; sacct -XnP -j $id -o JobName,State,ExitCode
    """
    script = 'greet "$1"; printf "%q\\n" "$ODD"; echo ${SLURM_NTASKS-unset} >&2; exit 7'
    assert shell(code, script) == ["7", "hello a b", r"$'\377'", "unset", "job.sh|FAILED|7:0"]


def test_job_status_names_only_the_files_that_the_script_left(shell, cluster):
    script = 'srun true; touch "$MESOS_SANDBOX/slurm_notes"'
    (number,) = shell("sbatch --parsable -W -N2 job.sh", script)

    ended = cluster.cli("job", "status", number)

    assert "left 1 file (0 bytes): slurm_notes;" in ended.err, ended


def test_background_filter_of_a_script_finishes(shell):
    script = "exec > >(sleep 1; sort -r); seq 3"

    assert shell("sbatch -W -o out job.sh >&2; cat out", script) == ["3", "2", "1"]


def test_job_that_is_cancelled_while_its_filter_runs_names_the_filter_in_its_output(shell):
    script = """
    exec > >(while kill -0 $$; do sleep 0.05; done 2>/dev/null; touch alone; exec sleep 600)
    """
    code = """
    id=$(sbatch --parsable -o out job.sh); await 'ls alone'; scancel $id
    await 'squeue -hj $id -t all -o %T | grep CANCELLED'; await 'grep killed out'; cat out
    """

    assert "when the stop signal arrived" in shell(code, script)[-1]


@pytest.mark.extended
def test_job_whose_filter_never_ends_fails_and_names_the_filter_in_its_output(shell):
    script = "exec > >(exec sleep 600); echo lost"

    found = shell("sbatch -W -o out job.sh >&2 || echo $?; cat out", script)

    assert found[0] == "1"
    assert found[1].startswith("slurmstepd: error: killed sleep, which still had a pipe")


@pytest.mark.extended
def test_job_that_leaves_a_monitor_with_a_here_document_succeeds(shell):
    script = '"$PYTHON" - <<EOF &\nimport time; time.sleep(600)\nEOF'

    (notice,) = shell("sbatch -W -o out job.sh >&2; cat out", script)

    assert notice.endswith("start it with </dev/null if it is a daemon")


def test_background_filters_of_a_step_finish_on_every_node(shell):
    script = "srun -l bash -c 'exec > >(sleep 1; sort -r); sleep 600 & seq 2'"

    found = shell("sbatch -W -N2 -o out job.sh >&2; sort -s -k1,1 out", script)

    assert found == ["0: 2", "0: 1", "1: 2", "1: 1"]


@pytest.mark.parametrize("node", ["-N1 -n1", "-N1 -n1 -r1"])
def test_step_that_is_stopped_while_its_filter_runs_fails(shell, node):
    script = f"""
    srun {node} bash -c 'exec > >(while kill -0 $$; do sleep 0.05; done 2>/dev/null
        touch alone; exec sleep 600); echo lost' &
    until [ -e alone ]; do sleep 0.05; done
    kill $!; wait $!; echo $?
    """

    assert shell("sbatch -W -N2 -o out -e err job.sh >&2; cat out", script) == ["1"]
    assert "when the stop signal arrived" in shell("cat err")[0]


@pytest.mark.parametrize("nodes", [1, 2])
def test_step_broadcasts_input_and_returns_the_highest_code(shell, nodes):
    script = """
    unset ${!SLURM_*}
    seq 100000 | srun -l sh -c 'echo $(wc -l) $SLURM_NODEID; exit $((SLURM_PROCID + 2))'
    """
    found = shell(f"sbatch -W -N{nodes} -n2 -o out -e err job.sh >&2 || echo $?; sort out", script)
    assert found == ["3", "0: 100000 0", f"1: 100000 {nodes - 1}"]


@pytest.mark.parametrize("nodes", [1, pytest.param(2, marks=pytest.mark.extended)])
def test_signals_reach_only_their_target(shell, nodes):
    script = """
    trap 'echo USR1 >> shell' USR1; trap 'echo USR2 >> shell' USR2
    srun "$PYTHON" -c "$LISTENER" &
    while true; do sleep 0.05; done
    """
    code = f"""
    id=$(sbatch --parsable -N{nodes} -n2 --signal=USR2 job.sh)
    await 'cat task0 task1 && squeue -hj $id -o %T | grep RUNNING'
    scancel $id --signal USR1; await 'grep USR1 task0 && grep USR1 task1'
    scancel -b -s USR2 $id; await 'grep USR2 shell'
    scancel $id; await 'squeue -hj $id -t all -o %T | grep CANCELLED'
    cat shell task0 task1
    """
    assert shell(code, script, LISTENER=LISTENER) == ["USR2", *["SIGUSR1", "saved"] * 2]


@pytest.mark.extended
def test_preempted_job_gets_its_signal_before_sigterm(shell, cluster):
    script = """srun sh -c 'trap "echo saved; exit" USR1; echo ready; sleep 600 & wait'"""
    (number,) = shell(
        "sbatch --parsable -w 127.0.0.2 --no-requeue --signal=USR1 -o out -e err job.sh\n"
        "await 'grep ready out'",
        script,
    )
    with JobClient(cluster.address) as client:
        client.run(
            {"command": "true", "cpus": 2, "priority": 1, "require": {"hostname": "127.0.0.2"}}
        )
        client.wait(int(number))
    assert shell(f"cat out; sacct -XnPo state -j {number}") == ["ready", "saved", "PREEMPTED"]


def test_step_reports_the_options_that_it_cannot_follow(shell):
    script = "srun --mem=200 --cpu-bind=cores true; srun --mem=201 true || echo refused"
    warning, error, last = shell("sbatch -W --mem=200 -o out job.sh >&2; cat out", script)
    assert warning == "srun: warning: --cpu-bind=cores has no effect in mesos-py"
    assert error.endswith("201 MB requested, but the job has 200")
    assert last == "refused"


def test_variables_select_jobs_or_cause_a_warning(shell):
    assert shell("""
    id=$(sbatch --parsable --wrap 'until [ -e stop ]; do sleep 0.05; done')
    SCANCEL_NAME=other scancel $id; touch stop; await 'out=$(squeue -hj $id) && [ -z "$out" ]'
    SLURM_TIME_FORMAT=%s sacct -XnPo state -j $id 2>&1
    """) == ["sacct: warning: SLURM_TIME_FORMAT=%s has no effect in mesos-py", "COMPLETED"]


def test_array_element_requeues_only_itself(shell):
    script = """
    echo $SLURM_ARRAY_TASK_ID.$SLURM_RESTART_COUNT
    if [ $SLURM_ARRAY_TASK_ID.$SLURM_RESTART_COUNT = 3.0 ]; then
        scontrol requeue $SLURM_JOB_ID; sleep 600
    fi
    """
    code = "sbatch -W -a 3,5 --export=NONE -o out%a -e err job.sh >&2; cat out?"
    assert shell(code, script) == ["3.0", "3.1", "5.0"]


def test_unopenable_output_fails_the_job_and_cancels_its_dependent(shell, tmp_path):
    failed, dependent = shell("""
    a=$(sbatch --parsable -o missing/out --wrap true)
    b=$(sbatch --parsable -W -d afterok:$a --wrap true) || sacct -XnP -j $a,$b -o State,Reason
    """)
    assert failed.startswith(f"FAILED|JobLaunchFailure: cannot open {tmp_path}/missing/out")
    assert dependent == "CANCELLED|DependencyNeverSatisfied"


def test_srun_outside_of_a_job_keeps_directory_environment_and_input(shell, tmp_path):
    found = shell("echo in | A=1 srun sh -c 'cat; pwd; echo $A $SLURM_PROCID; exit 9' || echo $?")
    assert found == ["in", str(tmp_path), "1 0", "9"]


def test_cluster_queries_describe_agents_and_roles(shell):
    assert shell("""
    sinfo -ho '%P %D'; scontrol show config | grep -c 'MinJobAge\\|MaxArraySize'
    sacctmgr -nP -s list user $(id -un) format=account%256; sshare -UnP -o account
    """) == ["all* 2", "2", "*", "*"]


@pytest.mark.extended
def test_query_without_a_leader_prints_only_an_error(shell, cluster):
    cluster.master.pause()
    try:
        code, error = shell("squeue 2> err || echo $?; cat err")
    finally:
        cluster.master.resume()
    assert code == "1"
    assert error.startswith("slurm_load_jobs error: Unable to contact slurm controller")


def test_install_keeps_a_foreign_command(cluster, tmp_path):
    (tmp_path / "squeue").write_text("other")
    assert cluster.cli("slurm", "install", str(tmp_path)).code != 0
    assert [each.read_text() for each in tmp_path.iterdir()] == ["other"]


@pytest.mark.parametrize(
    ("line", "counter", "kills"),
    [
        ("0::/agent/c1/leaf", "agent/c1/memory.events", 2),
        ("4:memory:/agent/c1", "memory/agent/c1/memory.oom_control", 2),
        ("0::/agent", "agent/memory.events", 0),
    ],
)
def test_oom_kills_count_only_in_the_cgroup_of_the_task(tmp_path, line, counter, kills):
    files = {"proc/self/cgroup": line, f"sys/fs/cgroup/{counter}": "oom 5\noom_kill 2\n"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True)
        (tmp_path / name).write_text(text)
    assert memory.oom_kills("c1", str(tmp_path)) == kills


async def test_member_names_a_leader_that_it_cannot_resolve(monkeypatch):
    async def connect(*_):
        raise socket.gaierror("unknown name")

    monkeypatch.setattr(channel, "connect", connect)
    monkeypatch.setattr(gang, "_RESOLVE_S", 0)
    task = {f"MESOS_PY_{name}": "1" for name in ("LEADER_PORT", "ATTEMPT", "INSTANCE")}
    task |= {"MESOS_PY_LEADER_HOST": "n1", "HOST": "n2", "MESOS_SANDBOX": ""}
    with pytest.raises(SlurmError, match="n1:1: unknown name"):
        await gang._join(task, 2)


async def test_node_refuses_the_key_of_another_job(tmp_path):
    own = new_key()
    # The other job trusts this one's certificate, so only the server can refuse the connection.
    for name, key in (("own", own), ("other", new_key() + own[own.index(b"-----BEGIN CERT") :])):
        (tmp_path / name).mkdir()
        (tmp_path / name / KEY_FILE).write_bytes(key)

    async def greeting(name, port):
        peer = await channel.connect(str(tmp_path / name), "127.0.0.1", port)
        try:
            kind, _ = await peer.receive()
            await asyncio.gather(peer.receive(), return_exceptions=True)
            return kind
        finally:
            peer.close()

    listening = channel.listen(str(tmp_path / "own"), "127.0.0.1", 0, lambda c: c.send("hello"))
    async with await listening as server:
        port = server.sockets[0].getsockname()[1]
        assert await greeting("own", port) == "hello"
        with pytest.raises(OSError):  # noqa: PT011
            await greeting("other", port)


@pytest.mark.parametrize(
    ("module", "slow"),
    [
        ("node.launcher", {"re", "typing", "pathlib", "subprocess", "json", "mesos_py"}),
        ("commands.srun", {"asyncio", "ssl", "dataclasses", "mesos_py"}),
        ("commands.sbatch", {"click", "rich", "aiohttp", "cryptography", "frameworks.jobs.core"}),
        ("commands.squeue", {"click", "rich", "aiohttp", "cryptography", "frameworks.jobs.core"}),
    ],
)
def test_start_imports_no_slow_module(module, slow):
    code = f"import sys; sys.path += {[host.ROOT, *sys.path]}; import frameworks.slurm.{module}"
    argv = [sys.executable, "-IS", "-c", f"{code}; print(*sys.modules)"]
    assert slow & set(subprocess.check_output(argv, text=True).split()) == set()


def test_job_that_reaches_its_limit_says_so_in_its_output(shell):
    (line,) = shell("sbatch -QW -t 0:05 -o out job.sh || cat out", "exec sleep 600")
    assert re.fullmatch(
        r"slurmstepd: error: \*+ JOB .* CANCELLED AT \S+ DUE TO TIME LIMIT \*+", line
    )


def test_login_shells_find_the_commands(shell, cluster):
    code = """
    sed -i '1s/$/ -l/' job.sh; BASH_ENV=/dev/null sbatch -QW -o out job.sh a; tail -1 out
    srun bash -lc 'command -v srun' | tail -1
    """
    srun = f"{cluster.directory}/bin/srun"
    assert shell(code, "echo $(command -v srun) $1") == [f"{srun} a", srun]


def test_held_job_can_be_changed_and_keeps_its_start_time(shell):
    assert shell("""
    id=$(sbatch --parsable -H --begin=now+1hour --nice --wrap 'touch ran; exec sleep 600')
    show() { squeue -hj $id -o '%j %r %l %y'; }
    show; scontrol update job=$id TimeLimit=10 Name=new Nice=0; scontrol release $id; show
    squeue --start -hj $id -o %S | grep -c T..:
    scontrol update jobid=$id StartTime=now; await 'squeue -hj $id -o %T | grep RUNNING'
    scontrol update jobid=$id TimeLimit+=5; await 'show | grep 15:00'
    scontrol update jobid=$id TimeLimit=1 2>&1 || scancel $id; await '! show | grep .'
    """) == [
        *("wrap JobHeldUser UNLIMITED 100", "new BeginTime 10:00 0", "1"),
        "scontrol: error: TimeLimit=1: a running job's limit can only be raised",
    ]


def test_array_with_several_nodes_runs_in_turn_and_acts_as_one_job(shell):
    script = "mkdir lock && srun echo $SLURM_ARRAY_TASK_ID/$SLURM_ARRAY_TASK_COUNT && rmdir lock"
    code = """
    id=$(sbatch --parsable -H -N2 -a 2-4%1 job.sh)
    squeue -hj $id -o %i | cut -d_ -f2; scancel ${id}_3; scontrol release $id
    sbatch -QW -d singleton -J job.sh -o all --wrap "cat slurm-${id}_*"; xargs < all
    sacct -XnPj $id -o JobID,State | cut -d_ -f2 | xargs
    """
    assert shell(code, script) == [
        "[2-4%1]",
        "2/3 2/3 4/3 4/3",
        "2|COMPLETED 3|CANCELLED 4|COMPLETED",
    ]


def test_reservation_and_time_limits_of_a_role_apply_to_a_job(shell):
    assert shell("""
    mesos-py roles set '*' --max-time-limit 1h >&2; await 'sinfo -ho %l | grep 1:00:00'
    sbatch --test-only -t 61 --wrap true || echo refused
    id=$(sbatch --parsable -H -t 90 --time-min=5 --wrap true); squeue -hj $id -o %l; scancel $id
    mesos-py roles set '*' --no-max-time-limit >&2; await 'sinfo -ho %l | grep infinite'
    mesos-py calendar create course --role lab --hosts 127.0.0.3 --start now --duration 1h >&2
    srun --reservation=course printenv SLURM_JOB_ACCOUNT SLURMD_NODENAME
    sinfo -hT | grep -c course; scontrol show res | grep -o 'Accounts=lab'
    mesos-py calendar delete course >&2
    """) == ["refused", "1:00:00", "lab", "127.0.0.3", "1", "Accounts=lab"]


def test_update_lifts_a_singleton_and_shows_a_new_throttle(shell):
    assert shell("""
    a=$(sbatch --parsable -H -J one -a 1-4%1 --wrap true)
    b=$(sbatch --parsable -J one -d singleton --wrap true); squeue -hj $b -o %E
    scontrol update job=$b Dependency=; await 'sacct -j $b | grep COMPLETED'
    scontrol update job=$a ArrayTaskThrottle=2; squeue -hj $a -o %K; scancel $a
    """) == ["singleton(unfulfilled)", "1-4%2"]


def test_mail_type_without_a_channel_warns_after_the_job_number(shell):
    number, warning = shell("sbatch -W --parsable --mail-type=END --mail-user=me job.sh 2>&1")

    assert number.isdigit()
    assert warning.startswith("sbatch: warning: --mail-type has no effect: no notification channel")


def test_escape_sequence_in_a_failure_message_is_printed_as_text(shell):
    lines = shell(r"""
    id=$(sbatch --parsable -W -o $'/missing/\e[2J' job.sh 2>&1 | tee all | sed -n 1p)
    sacct -XnPj $id -o Reason >>all; scontrol show job $id >>all; grep -F '[2J' all
    """)

    assert len(lines) >= 3
    assert all(line.isprintable() and "/missing/?[2J" in line for line in lines)


def test_sbatch_accepts_a_script_up_to_its_stated_limit_and_refuses_an_endless_one(shell):
    accepted, with_environment, *endless = shell("""
    ulimit -v 524288; script() { echo '#!/bin/sh'; yes '#' | head -c $1; }
    script 192000 | sbatch --test-only --export=NONE 2>&1
    script 194550 | sbatch 2>&1 || yes | sbatch 2>&1 || sbatch /dev/zero 2>&1 || true
    """)

    assert "would be accepted" in accepted
    assert "The job is larger than 190 KB (script: 190.0 KB" in with_environment
    assert endless == ["sbatch: error: Batch script is larger than 190 KB; keep data in files"] * 2
