"""Results and outputs on agents that share no files, with each other or with the client."""

import subprocess

import pytest

from mesos_py.security.authorization import grants
from tests.kit import networks
from tests.kit.projects import write
from tests.kit.separate_hosts import HOSTS, NEEDS, open_hosts
from tests.kit.waiting import until

pytestmark = pytest.mark.needs(*NEEDS, "nft", "setpriv")

# The first attempt writes a checkpoint and waits. The next one describes what it has found.
TRAIN = """set -e
if [ ! -e out/weights ]; then
  mkdir -p out/empty big; head -c 3000000 /dev/urandom > out/weights; md5sum out/weights > out/sum
  echo target > big/9; ln -s "$PWD/big/9" out/best; ln -s /etc/passwd out/outside; mkfifo out/fifo
  chmod 700 out/weights; touch -d @1000000000 out/weights out/empty; touch scratch
  echo saved; sleep 1000
fi
md5sum -c out/sum; stat -c '%a %Y' out/weights out/empty; cat out/best; ls . out; echo on $HOST
"""
FOUND = "out/weights: OK 700 1000000000 755 1000000000 target .: big out stderr stdout train.sh "
FOUND += "out: best empty sum weights on"


@pytest.fixture
def hosts(tmp_path):
    # A network of its own keeps the firewall rule of one test away from the host.
    with networks.machine(), open_hosts(tmp_path) as made:
        yield made


def save_checkpoint_on_a(hosts):
    """Leave submission 1 cancelled, with a checkpoint on agent `a`, which takes no more tasks."""
    hosts.start("a")
    write(hosts.files, {"train.sh": TRAIN})
    hosts.cli("run", "-d", "--name", "train", "--project", "--output", "out", "sh train.sh")
    until(lambda: b"saved" in hosts.run("logs", "train").out)
    hosts.cli("job", "cancel", "train")
    assert "left 4 files (2.9 MB): big, out, scratch;" in hosts.run("job", "wait", "train").err
    hosts.cli("deactivate", HOSTS["a"])


def block_agents_from_each_other(hosts):
    """Run `b` in a group of its own, whose connections to the gRPC port of `a` are refused."""
    port = hosts.agents["a"].port
    argv = hosts.agents["b"].argv
    hosts.agents["b"].argv = lambda: ["setpriv", "--regid", "4242", "--clear-groups", *argv()]
    rule = f"meta skgid 4242 tcp dport {port} reject with tcp reset;"
    table = f"table inet apart {{ chain out {{ type filter hook output priority 0; {rule} }}; }}"
    subprocess.run(["nft", "-f", "-"], input=f"{table}\n".encode(), check=True)
    hosts.agents["b"].stop()
    hosts.agents["b"].start()


@pytest.mark.parametrize("is_direct", [True, False], ids=["direct", "through-master"])
def test_outputs_follow_a_run_to_another_agent_and_on_to_another_run(hosts, is_direct):
    save_checkpoint_on_a(hosts)
    other = hosts.start("b")
    if not is_direct:
        block_agents_from_each_other(hosts)
    hosts.cluster.restart_master()

    hosts.cli("job", "requeue", "train", "--wait")

    assert hosts.cli("logs", "train").split() == [*FOUND.split(), HOSTS["b"]]
    assert ("through the master" not in other.log) == is_direct
    skipped = hosts.cli("cp", "train:stderr", "-")
    assert "'out/fifo' is a FIFO" in skipped
    assert "'out/outside' is a link that leads out" in skipped
    ended = hosts.run("run", "--from", "train", "md5sum -c out/sum; echo 1 > score")
    assert ended.out == b"out/weights: OK\n"
    assert "left 1 file (2 bytes): score; fetch with `mesos-py cp 2 DEST`" in ended.err
    hosts.cli("cp", "2", "evaluation")
    copied = {each.name for each in (hosts.files / "evaluation").glob("[!.]*")}
    assert copied == {"score", "stdout", "stderr"}


def test_run_waits_for_its_outputs_and_starts_without_them_once_their_agent_is_gone(hosts):
    save_checkpoint_on_a(hosts)
    hosts.start("b")
    hosts.agents["a"].kill()

    hosts.cli("job", "requeue", "train")
    until(lambda: "has the run's outputs" in hosts.cli("job", "submissions", "1"))
    hosts.cli("gone", HOSTS["a"], "--yes")

    until(lambda: "starts again with none" in hosts.run("job", "submissions", "1").err)
    until(lambda: b"saved" in hosts.run("logs", "train").out)
    hosts.cli("job", "cancel", "train")


def test_run_waits_for_an_agent_that_has_left_the_cluster_and_gets_its_outputs_later(hosts):
    save_checkpoint_on_a(hosts)
    hosts.start("b")
    hosts.agents["a"].stop()
    until(lambda: len(hosts.cluster.operator.agents()) == 1)

    hosts.cli("job", "requeue", "train")
    until(lambda: "has the run's outputs" in hosts.cli("job", "submissions", "1"))
    hosts.agents["a"].start()

    hosts.cli("job", "wait", "train")
    assert hosts.cli("logs", "train").split()[:-1] == FOUND.split()


def test_only_the_owner_can_take_or_remove_results_and_both_can_be_repeated(hosts):
    authority = hosts.cluster.authority
    authority.issue_certificate("ben")
    authority.grant("ben", grants.user_grants("ben", ["*"], ["nobody"]))
    hosts.cluster.restart_master()
    hosts.start("a")
    hosts.cli("run", "-n", "2", "echo 1 > model")
    for words in (("rm", "1"), ("run", "--user", "nobody", "--from", "1_0", "true")):
        assert hosts.run(*words, principal="ben").code != 0

    assert hosts.cli("rm", "1_1") == "1_1: removed 1 sandbox"
    assert hosts.cli("run", "--from", "1_0", "cat model") == "1"
    assert [hosts.cli("rm", "1") for _ in range(2)] == [
        "1: removed 1 sandbox",
        "1: removed 0 sandboxes",
    ]
    ended = hosts.run("run", "--from", "1_0", "--retry", "3", "echo ran")
    assert (ended.code, ended.out) == (4, b"")
    assert "its sandbox was removed at" in ended.err


def test_run_that_needs_the_space_costs_the_oldest_results_and_their_owner_is_told(hosts):
    hosts.start("a", disk_watch_interval="100ms")
    for _ in range(3):
        hosts.cli("run", "fallocate -l 50M model; echo trained")
    go = hosts.cluster.directory / "go"
    hosts.cli("run", "-d", f"fallocate -l 44M model; until [ -e {go} ]; do sleep 0.1; done")

    until(lambda: "removed early" in hosts.run("job", "submissions", "1").err)
    go.touch()

    ended = hosts.run("cp", "1", "first")
    assert ended.code != 0
    assert "because the agent's disk was full; its logs are kept" in ended.err
    assert hosts.cli("logs", "1") == "trained"
    hosts.cli("job", "wait", "4")
    assert "a full disk has removed results of submission 1;" in hosts.run("run", "true").err
    hosts.cli("cp", "2:model", "model")
