"""Every bundled framework on a secure cluster, with only MESOS_PY_IDENTITY set."""

import contextlib
import http.client
import json
import os
import shutil
import signal
import socket
import stat
import subprocess
import tempfile
from pathlib import Path

import pytest

from mesos_py.security.authorization import grants, rights
from mesos_py.security.authorization.actions import Action
from mesos_py.security.defaults import Defaults
from mesos_py.v1 import operator_pb2 as op
from tests.kit.cluster import LOOPBACK
from tests.kit.local import LIMIT_S, MESOS_PY, Ended, environment
from tests.kit.mpi.programs import build
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "setpriv", "unshare")

ROOT = Path(__file__).parents[3]
AS_NOBODY = ("--reuid=nobody", "--regid=nogroup", "--clear-groups")
# Each agent has one CPU, so two tasks that wait for each other run on different agents.
MEET = 'touch {0}/$MESOS_AGENT_ID; until [ "$(ls {0} | wc -l)" = 2 ]; do sleep 0.05; done'


@pytest.fixture(scope="module")
def cluster():
    # Other users cannot reach pytest's temporary directories.
    directory = Path(tempfile.mkdtemp(prefix="mesos-py-secure-"))
    try:
        cluster = SecureCluster(directory)
        allowed = dict(grants.user_grants("carol", ["*"], ["nobody"]))
        del allowed[Action.WATCH_CELL_STATE]
        cluster.authority.issue_certificate("carol")
        cluster.authority.grant("carol", allowed)
        # Only the default role in alice's identity makes her frameworks use her role.
        with cluster.authority.editing_acls() as acls:
            rights.remove_rights(acls, "alice")
        cluster.authority.grant("alice", grants.user_grants("alice", ["eng"], ["nobody"]))
        with cluster:
            cluster.authority.set_master(cluster.address)
            cluster.authority.set_defaults("alice", Defaults(cluster.address, "eng", "nobody"))
            for number, (name, other) in enumerate(("ab", "ba")):
                ports = f"[{23400 + 10 * number}-{23409 + 10 * number}]"
                agent = cluster.agent(name, f"cpus:1;mem:2048;disk:0;ports:{ports}")
                # Hide the other agent's sandboxes, so that shuffles must use the network.
                (directory / other).mkdir()
                hide = f'mount -t tmpfs none {directory / other} && exec "$@"'
                argv = ["unshare", "--mount", "sh", "-c", hide, "sh", *agent.argv()]
                agent.argv = lambda argv=argv: argv
            for agent in [each.launch() for each in cluster.agents]:
                agent.ready()
            yield cluster
    finally:
        shutil.rmtree(directory)


class User:
    """A principal who runs commands as a Unix user, with a private copy of the identity."""

    def __init__(self, cluster, principal="alice", unix_user="nobody"):
        self.home = Path(tempfile.mkdtemp(dir=cluster.directory))
        self.home.chmod(0o755)
        self.identity = self.home / "identity"
        shutil.copytree(cluster.identity_dir(principal), self.identity)
        (self.home / "met").mkdir()
        subprocess.run(["chown", "-R", unix_user, self.home], check=True)
        self.meet = MEET.format(self.home / "met")
        switch = AS_NOBODY if unix_user == "nobody" else ()
        self._prefix = ["setpriv", *switch, "--pdeathsig", "TERM", *MESOS_PY]
        self._env = {
            **environment(cluster.address),
            **dict.fromkeys(("USER", "LOGNAME"), unix_user),
            "HOME": str(self.home),
            "MESOS_PY_IDENTITY": str(self.identity),
        }
        if principal == "alice":
            del self._env["MESOS_PY_MASTER"]

    def run(self, *args):
        argv = [*self._prefix, *map(str, args)]
        done = subprocess.run(
            argv,
            cwd=self.home,
            env=self._env,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=LIMIT_S,
        )
        return Ended(done.returncode, done.stdout, done.stderr)

    def output(self, *args):
        ended = self.run(*args)
        assert ended.code == 0, ended.err
        return ended.out.decode()

    @contextlib.contextmanager
    def serving(self, *args, ready):
        argv = [*self._prefix, *map(str, args)]
        with subprocess.Popen(argv, cwd=self.home, env=self._env) as process:
            try:
                until(lambda: process.poll() is not None or ready(), LIMIT_S)
                assert process.poll() is None
                yield
            finally:
                process.send_signal(signal.SIGTERM)


@pytest.fixture
def alice(cluster):
    return User(cluster)


def listings(cluster):
    with cluster.client("admin") as client:
        return str(client.execute(op.Call(type=op.Call.GET_STATE)))


RDD = """
import json, os, subprocess, sys, urllib.request
from frameworks.rdd import SparkContext

def pairs(numbers):
    subprocess.run(MEET, shell=True, check=True)
    return [(n % 2, n) for n in numbers]

def look(_):
    with open("/proc/self/environ") as file:
        return os.getuid(), dict(os.environ), file.read()

MEET = sys.argv[1]
with SparkContext() as sc:
    sums = sc.parallelize(range(10), 2).mapPartitions(pairs).reduceByKey(int.__add__, 1).collect()
    # A large result comes from the executor's block port.
    size = len(sc.parallelize([0], 1).map(lambda _: os.urandom(3 << 20)).first())
    seen = sc.parallelize([0], 1).map(look).first()
    status = urllib.request.urlopen(sc.uiWebUrl + "/api").status
    print(json.dumps([sorted(sums), size, seen, sc.uiWebUrl, status]))
"""


def test_rdd_job_runs_on_a_secure_cluster_without_leaking_secrets(cluster, alice):
    (alice.home / "job.py").write_text(RDD)
    options = ("--executor-cores", "1", "--executor-memory", "256m", "--conf", "spark.ui.port=0")
    out = alice.output("rdd", "submit", "--master", cluster.address, *options, "job.py", alice.meet)
    sums, size, (uid, env, initial), url, status = json.loads(out)
    assert (sums, size, uid, status) == ([[0, 20], [1, 25]], 3 << 20, 65534, 200)
    assert len(url.rpartition("/")[2]) == 32
    given = dict(each.split("=", 1) for each in initial.split("\0") if each)
    assert given.keys().isdisjoint(("MESOS_PY_IDENTITY", "MESOS_EXECUTOR_AUTHENTICATION_TOKEN"))
    assert env["MESOS_PY_FILES_URL"].startswith("https://")
    shown = listings(cluster) + "".join(each.log for each in cluster.daemons)
    for name in ("MESOS_PY_RDD_SECRET", "MESOS_PY_RDD_TLS", "MESOS_PY_SHUFFLE_TOKEN"):
        assert name not in env
        assert given[name][-64:] not in shown


def count_words(user, *target):
    for name in "12":
        (user.home / f"{name}.txt").write_text("a\nb\n")
    mapper = user.home / "mapper"
    mapper.write_text(f"#!/bin/sh\n{user.meet}\nenv > {user.home}/env\ncat\n")
    job = ("-input", "*.txt", "-output", "out", "-mapper", "mapper", "-file", "mapper")
    user.output("mapreduce", "run", *target, *job, "-reducer", "uniq -c")
    assert (user.home / "out/part-00000").read_text().split() == ["2", "a", "2", "b"]
    return (user.home / "env").read_text()


def test_mapreduce_with_an_embedded_tracker_runs_and_hides_its_shuffle_token(alice):
    assert "MESOS_PY_SHUFFLE" not in count_words(alice)


def test_standalone_mapreduce_tracker_enforces_logins_and_hides_its_token(cluster):
    cluster.authority.issue_certificate("alice", [LOOPBACK])
    alice = User(cluster)
    port_file, audit = alice.home / "port", alice.home / "audit"
    options = ("--state", "state", "--port-file", port_file, "--audit-log", audit)
    with alice.serving("mapreduce", "tracker", *options, ready=port_file.exists):
        port = int(port_file.read_text())
        env = count_words(alice, "--tracker", f"https://{LOOPBACK}:{port}")
        shown = listings(cluster)
        assert request(cluster.anonymous(), port, "/v1/jobs")[0] == 401
        assert request(cluster.identity("bob"), port, "/v1/jobs")[0] == 403
        (job,) = json.loads(request(cluster.identity("alice"), port, "/v1/jobs")[1])["jobs"]
    token_file = alice.home / "state/shuffle-token.json"
    assert stat.S_IMODE(token_file.stat().st_mode) == 0o600
    token = json.loads(token_file.read_text())["token"]
    stored = "".join(each.read_text() for each in alice.home.glob("state/trackers/*"))
    assert "MESOS_PY_SHUFFLE_TOKEN" in shown
    assert token not in env + shown + stored
    assert "MESOS_PY_IDENTITY" not in env
    assert "AUTHENTICATION_TOKEN" not in env
    assert job["user"] == "alice"
    records = [json.loads(line) for line in audit.read_text().splitlines()]
    assert [(each["action"], each["principal"]) for each in records] == [
        ("submit_job", "alice"),
        ("login", None),
        ("use_tracker", "bob"),
    ]


@pytest.mark.extended
def test_opportunistic_mapreduce_job_succeeds_without_permission_to_watch_cluster_state(cluster):
    carol = User(cluster, "carol")
    (carol.home / "in").write_text("a\n")
    policy = ("-D", "mesos.slots=1", "-D", "mesos.opportunistic.policy=global-cap")
    ended = carol.run(
        "mapreduce", "run", *policy, "-input", "in", "-output", "out", "-mapper", "sleep 2"
    )
    assert ended.code == 0, ended.err
    assert ended.err.count("not authorized for watch_cell_state") == 1


@pytest.mark.parametrize(
    "backend",
    [
        pytest.param("mpich", marks=pytest.mark.needs("mpicc.mpich", "mpiexec.hydra")),
        pytest.param("openmpi", marks=[pytest.mark.needs("mpicc.openmpi"), pytest.mark.extended]),
    ],
)
def test_mpi_job_runs_on_a_secure_cluster_without_leaking_secrets(alice, backend):
    program = build(alice.home, f"mpicc.{backend}", ROOT / "examples/mpi_pi.c")
    options = ("--backend", backend, "-n", "2", "--file", program)
    out = alice.output("mpi", "run", *options, "sh", "-c", "env; id -un; ./mpi_pi")
    assert "pi is about 3.14159" in out
    assert "] nobody\n" in out
    assert "MESOS_PY_MPI_FILES" not in out
    assert "MESOS_PY_IDENTITY" not in out


@pytest.mark.needs("mpiexec.hydra")
def test_mpi_launcher_admits_the_identitys_user_if_the_client_has_another_account(cluster):
    alice = User(cluster, unix_user="root")
    out = alice.output("mpi", "run", "--backend", "mpich", "-n", "1", "id", "-un")
    assert "nobody" in out


def test_flow_run_command_on_a_secure_cluster_runs_as_the_tenants_user(alice):
    assert "nobody" in alice.output("flow", "run", "--cpus", "0.1", "--", "id", "-un")


def test_flow_scheduler_queue_has_a_private_socket_and_runs_jobs_as_the_tenants_user(alice):
    queue = alice.home / "flow/queue.sock"
    state = ("--state-dir", queue.parent)
    with alice.serving("flow", "serve", *state, "--solver", "ortools", ready=queue.exists):
        alice.output("flow", "submit", *state, "--wait", "--", "touch", alice.home / "ran")
        assert stat.S_IMODE(queue.stat().st_mode) == 0o600
    assert (alice.home / "ran").owner() == "nobody"


@pytest.mark.extended_except("serve")
@pytest.mark.parametrize(
    "command", ["flow serve", "flow run true", "mpi run --scheduling shared -n 1 true"]
)
def test_shared_state_scheduling_without_permission_fails_with_an_error(cluster, command):
    ended = User(cluster, "carol").run(*command.split())
    assert ended.code != 0
    assert "not authorized for watch_cell_state" in ended.err


@pytest.mark.extended
@pytest.mark.parametrize(
    "command",
    [
        "rdd submit --master MASTER --executor-cores 1 --executor-memory 256m job.py",
        "mapreduce run -input job.py -output out -mapper cat",
        "mpi run -n 1 true",
        "flow run true",
    ],
)
def test_running_tasks_as_a_forbidden_unix_user_fails_with_an_error(cluster, command):
    bob = User(cluster, "bob")
    (bob.home / "job.py").write_text("import pyspark\npyspark.SparkContext().range(1).count()")
    ended = bob.run(*command.replace("MASTER", cluster.address).split())
    assert ended.code != 0
    assert "not authorized for run_tasks" in ended.err


@pytest.mark.needs("haproxy", "apache2")
@pytest.mark.parametrize(("principal", "unix_user"), [("alice", "nobody"), ("admin", "root")])
def test_web_farm_serves_on_a_secure_cluster_with_a_private_haproxy_socket(
    cluster, principal, unix_user
):
    user = User(cluster, principal, unix_user)
    with socket.create_server((LOOPBACK, 0)) as free:
        port = free.getsockname()[1]

    def serves():
        connection = http.client.HTTPConnection(LOOPBACK, port, timeout=LIMIT_S)
        with contextlib.suppress(OSError), contextlib.closing(connection):
            connection.request("GET", "/")
            response = connection.getresponse()
            return response.status == 200 and response.read()

    state = ("--state-dir", user.home / "farm")
    try:
        with user.serving(
            "webfarm", "up", *state, "--bind", LOOPBACK, "--port", port, ready=serves
        ):
            assert stat.S_IMODE((user.home / "farm/haproxy.sock").stat().st_mode) == 0o600
    finally:
        user.output("webfarm", "down", *state)


@pytest.mark.needs("slurmctld", "slurmd", "munged", "qsub")
def test_torque_runs_a_job_on_a_secure_cluster_with_a_private_munge_key(cluster):
    admin = User(cluster, "admin", "root")
    home, result = admin.home / "pbs", admin.home / "met/ran"
    result.parent.chmod(0o777)
    options = ("--state-dir", home, "--poll", "200ms", "--beyond-guarantee")
    try:
        with admin.serving("torque", "up", *options, ready=(home / "status.json").exists):
            (admin.home / "job.sh").write_text(f"#!/bin/sh\ntouch {result}\n")
            env = {"PATH": os.environ["PATH"], "SLURM_CONF": str(home / "slurm.conf")}
            submit = ["setpriv", *AS_NOBODY, "qsub", "../job.sh"]
            subprocess.run(submit, cwd=result.parent, env=env, check=True, timeout=LIMIT_S)
            until(result.exists, LIMIT_S)
            assert result.owner() == "nobody"
            assert stat.S_IMODE((home / "munge.key").stat().st_mode) == 0o600
    finally:
        admin.output("torque", "down", "--force", "--state-dir", home)
