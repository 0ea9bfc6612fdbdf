"""Results and outputs on agents that share no files, with each other or with the client."""

import os
import shutil
import signal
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
    assert copied == {"score", "stdout", "stderr", "mesos-py-record.json"}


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


def test_agent_crash_during_a_move_loses_no_outputs_and_leaves_readable_logs(hosts):
    save_checkpoint_on_a(hosts)
    other = hosts.start("b")
    hosts.agents["a"].process.send_signal(signal.SIGSTOP)
    try:
        hosts.cli("job", "requeue", "train")
        until(lambda: any(hosts.disks["b"].path.glob("agents/*/*/*/*/*/runs/latest/stderr")))
        other.kill()
    finally:
        hosts.agents["a"].process.send_signal(signal.SIGCONT)
    other.start()

    hosts.cli("job", "wait", "train")

    assert hosts.cli("logs", "train").split()[:-1] == FOUND.split()
    assert "saved" in hosts.cli("logs", "--all", "train")
    sandboxes = hosts.disks["b"].path.glob("agents/*-S*/*/*/*/*/runs/*-*")
    (interrupted,) = (each for each in sandboxes if not (each / "out").exists())
    (interrupted / "out").mkdir()  # as if the transfer had begun
    ended = hosts.run("cp", f"{interrupted.parents[1].name}:out", "partial")
    assert ended.code == 1
    assert "has not started" in ended.err
    assert "saved" in hosts.cli("logs", "--all", "--follow", "train")


@pytest.mark.needs("mkfs.ext4", "e2fsck", "debugfs")
@pytest.mark.skipif(not os.access("/dev/loop0", os.W_OK), reason="needs loop devices")
def test_copied_outputs_are_on_disk_when_the_next_attempt_starts(hosts, tmp_path):
    save_checkpoint_on_a(hosts)
    image, after_power_failure = tmp_path / "disk", tmp_path / "copy"
    subprocess.run(["mkfs.ext4", "-q", image, "100M"], check=True)
    other = hosts.start("b")
    other.stop()
    mount = "mount", "-o", "loop", image, other.work_dir
    subprocess.run([*hosts.disks["b"].prefix, *mount], check=True)
    other.start()

    hosts.cli("job", "requeue", "train", "--wait")

    # The image lacks whatever is only in the file system's cache.
    shutil.copy(image, after_power_failure)
    subprocess.run(["e2fsck", "-fy", after_power_failure], capture_output=True)
    root = hosts.disks["b"].path
    (path,) = root.glob("agents/*-S*/*/*/*/*/runs/*-*/out/weights")
    read = "debugfs", "-R", f"cat {path.relative_to(root)}", after_power_failure
    assert subprocess.run(read, capture_output=True).stdout == path.read_bytes()


@pytest.mark.parametrize("is_moved", [False, True], ids=["same-agent", "other-agent"])
def test_retry_finds_outputs_behind_a_link_and_none_that_it_has_deleted(hosts, is_moved):
    hosts.start("a")
    hosts.cli("run", "mkdir out; touch out/step100 notes")
    command = (
        "echo $(ls notes out/* latest/w); [ -e latest ] && exit; "
        "mkdir -p runs/1; touch runs/1/w runs/1/log; ln -s runs/1 latest; "
        "mv out/step100 out/step200; exit 1"
    )
    hosts.cli("run", "-d", "--from", "1", "--output", "out", "--output", "latest/w", command)
    assert hosts.run("job", "wait", "2").code == 1
    if is_moved:
        hosts.start("b")
        hosts.cli("deactivate", HOSTS["a"])

    hosts.cli("job", "requeue", "2", "--wait")

    assert hosts.cli("cp", "2:stdout", "-") == "latest/w notes out/step200"
    hosts.cli("cp", "2", "results")
    assert [each.name for each in (hosts.files / "results/latest").iterdir()] == ["w"]


def test_checkpoint_that_fills_half_the_disk_resumes_again_and_again(hosts):
    hosts.start("a")
    command = "[ -e out ] || fallocate -l 120M out; echo >> count; [ $(wc -l < count) = 5 ]"
    options = "--output", "out", "--output", "count", "--retry", "4", "--retry-delay", "0.1s"
    hosts.cli("run", "-d", *options, command)
    hosts.cli("job", "wait", "1")
    hosts.cli("cp", "1:count", "count")
    assert (hosts.files / "count").read_text() == "\n" * 5


def test_outputs_move_to_the_next_attempt_so_that_no_mixed_checkpoint_stays_behind(hosts):
    hosts.start("a")
    command = "echo $MESOS_TASK_ID >> tasks; echo 1 > scratch; [ $(wc -l < tasks) = 2 ]"
    hosts.cli("run", "--output", "tasks", "--retry", "1", "--retry-delay", "0.1s", command)
    first, _ = (hosts.files / "tasks").read_text().split()

    assert "have passed to a later attempt" in hosts.run("cp", first, "first").err
    assert "have passed to a later attempt" in hosts.run("cp", f"{first}:tasks", "-").err
    runs = next(hosts.disks["a"].path.glob(f"agents/*-S*/*/*/*/{first}/runs/latest"))
    until(lambda: not (runs / "tasks").exists())
    assert hosts.cli("cp", f"{first}:scratch", "-") == "1"


def test_outputs_that_have_moved_cannot_be_copied_even_if_a_crash_has_left_some(hosts):
    hosts.start("a")
    command = "mkdir -p out; echo $MESOS_TASK_ID >> out/tasks; touch out/.note; exit 1"
    hosts.run("run", "--output", "out/*", "--retry", "1", "--retry-delay", "0.1s", command)
    first, _ = hosts.cli("cp", "1:out/tasks", "-").split()
    (left,) = hosts.disks["a"].path.glob(f"agents/*-S*/*/*/*/{first}/runs/*-*/out")
    until(lambda: not (left / "tasks").exists())
    hosts.cli("cp", f"{first}:out/.note", "other-result")

    (left / "tasks").write_text("written by a later attempt")

    for path in ("out", "out/tasks"):
        ended = hosts.run("cp", f"{first}:{path}", "mixed")
        assert ended.code == 1
        assert "have passed to a later attempt" in ended.err


def test_folder_whose_outputs_have_moved_is_not_copied_without_them(hosts):
    hosts.start("a")
    command = (
        "echo $MESOS_TASK_ID >> tasks; mkdir -p res/ck w/a runs/9 other; ln -sfn runs/9 latest; "
        "touch res/ck/1 res/notes w/a/score w/a/notes runs/9/m runs/9/log other/file; exit 1"
    )
    outputs = [f"--output={each}" for each in ("tasks", "res/ck", "w/*/score", "latest/m")]
    hosts.run("run", *outputs, "--retry", "1", "--retry-delay", "0.1s", command)
    first, _ = hosts.cli("cp", "1:tasks", "-").split()
    (left,) = hosts.disks["a"].path.glob(f"agents/*-S*/*/*/*/{first}/runs/*-*")
    until(lambda: not any((left / each).exists() for each in ("res/ck", "w/a/score", "runs/9/m")))

    for path in (".", "res", "w", "w/a", "runs", "runs/9", "runs/9/m"):
        ended = hosts.run("cp", f"{first}:{path}", "partial")
        assert (ended.code, "have passed to a later attempt" in ended.err) == (1, True), path
    for path in ("res/notes", "other"):
        hosts.cli("cp", f"{first}:{path}", path.replace("/", "-"))
    assert (hosts.files / "other/file").exists()


def test_gang_members_get_the_leaders_newest_checkpoint_and_keep_their_own_files(hosts):
    hosts.start("a")
    command = (
        "i=$MESOS_PY_INSTANCE; n=$MESOS_PY_ATTEMPT; mkdir -p out; echo $(cat out/ck out/own); "
        f"[ $n = 0 ] || echo $i$n >> out/own; touch {hosts.cluster.directory}/$i$n; "
        "[ $n = 3 ] && exit; [ $i = 0 ] || exec sleep 1000; "
        f"until [ -e {hosts.cluster.directory}/1$n ]; do sleep 0.1; done; "
        "[ $n = 0 ] || echo ck$n > out/ck; exit 1"
    )
    options = "--together", "-n", "2", "--output", "out", "--retry", "3", "--retry-delay", "0.1s"
    hosts.cli("run", "-d", *options, command)
    assert "warning" not in hosts.run("job", "wait", "1").err
    hosts.cli("cp", "1:stdout", "logs")
    found = [(hosts.files / f"logs/{index}/stdout").read_text().split() for index in (0, 1)]
    assert found[0] == ["ck2", "01", "02"]
    assert found[1] == ["ck2", "11", "12"]


def test_gang_member_that_only_changes_permissions_gets_the_leaders_newest_checkpoint(hosts):
    hosts.start("a")
    hosts.cli("run", "mkdir out; echo first > out/ck; ln -s ck out/latest")
    command = (
        "i=$MESOS_PY_INSTANCE; n=$MESOS_PY_ATTEMPT; echo $(cat out/ck out/latest); "
        f"chmod -R g+w out; chgrp -R $(id -g) out; touch {hosts.cluster.directory}/$i$n; "
        "[ $n = 2 ] && exit; [ $i = 0 ] || exec sleep 1000; "
        f"until [ -e {hosts.cluster.directory}/1$n ]; do sleep 0.1; done; "
        "echo ck$n > out/ck; echo new$n > out/$n; ln -sf $n out/latest; exit 1"
    )
    options = "--together", "-n", "2", "--output", "out", "--retry", "2", "--retry-delay", "0.1s"
    hosts.cli("run", "-d", "--from", "1", *options, command)
    hosts.cli("job", "wait", "2")
    hosts.cli("cp", "2:stdout", "logs")

    for index in (0, 1):
        assert (hosts.files / f"logs/{index}/stdout").read_text() == "ck1 new1\n"


@pytest.mark.parametrize("count", ["1", "2"])
def test_hint_names_the_attempt_that_left_the_files(hosts, count):
    hosts.start("a")
    ended = hosts.run(
        "run", "-n", count, "--retry", "1", "[ $MESOS_PY_ATTEMPT = 1 ] || ! echo 1 > model"
    )
    *_, source, _ = ended.err.split()
    hosts.run("cp", source, "first")
    assert (hosts.files / "first/model").read_text() == "1\n"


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
