"""The Docker launcher on a real dockerd: container lifecycle and failure handling."""

import asyncio
import errno
import shlex

import pytest

from agent.containers.docker.launcher import GONE
from agent.containers.docker.logs import OutputFiles
from agent.containers.posix.containers import STOPPED
from agent.core.state.effects import Signal
from agent.core.state.records import Exit
from mesos_py.errors import Refused, Unavailable
from mesos_py.model.image_digests import pin
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.docker_tasks import Docker, Rig, container_info, container_spec, rig
from tests.kit.agent.dockerd import NEEDS
from tests.kit.agent.fake_master import eventually

pytestmark = pytest.mark.needs(*NEEDS)

OK = Exit(0)


def code(number: int) -> Exit:
    return Exit(number << 8)


@pytest.fixture
async def here(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent") as made:
        yield made


async def ended(here: Rig, container_id: str = "c1") -> Exit:
    exit: Exit = (await here.listener.until("ended", container_id))[2]
    return exit


async def message(here: Rig, container_id: str = "c1") -> str:
    text: str = (await here.listener.until("failed", container_id))[2]
    return text


# ---- Output and files ------------------------------------------------------------------


async def test_large_and_final_docker_output_is_fully_copied_to_the_sandbox(here):
    here.launcher.launch(container_spec("seq 1 50000; echo err >&2; echo -n end"))
    assert await ended(here) == OK
    assert here.output() == "".join(f"{n}\n" for n in range(1, 50_001)) + "end"
    assert here.output(name="stderr") == "err\n"


async def test_docker_output_waits_for_a_full_disk_and_is_then_complete(here, monkeypatch):
    append, failures = OutputFiles.append, [OSError(errno.ENOSPC, "full")] * 3

    def append_a_part_and_fail(files, pieces):
        if not (pieces[0] and failures):
            return append(files, pieces)
        append(files, [pieces[0][:1], bytearray()])
        del pieces[0][:1]
        raise failures.pop()

    monkeypatch.setattr(OutputFiles, "append", append_a_part_and_fail)
    here.launcher.launch(container_spec("seq 1 50000"))

    assert await ended(here) == OK
    assert not failures
    assert here.output() == "".join(f"{n}\n" for n in range(1, 50_001))


async def test_lines_longer_than_dockers_log_chunks_are_not_split(here):
    here.launcher.launch(container_spec("yes | tr -d '\\n' | head -c 100000; exit 0"))
    assert await ended(here) == OK
    assert here.output() == "y" * 100_000


@pytest.mark.extended
async def test_docker_log_rotation_loses_and_duplicates_no_lines(dockerd, tmp_path):
    script = "i=0; while [ $i -lt 250 ]; do seq 1 100; i=$((i+1)); sleep 0.01; done"
    async with rig(dockerd, tmp_path / "agent", log_size="1m") as here:
        here.launcher.launch(container_spec(script))
        assert await ended(here) == OK
        assert here.output() == 250 * "".join(f"{n}\n" for n in range(1, 101))


async def test_read_only_writable_and_sandbox_relative_docker_volumes_are_mounted(here, tmp_path):
    shared = tmp_path / "shared"
    shared.mkdir()
    (shared / "in").write_text("there")
    container = container_info()
    container.volumes.add(host_path=str(shared), container_path="/ro", mode=pb.Volume.RO)
    container.volumes.add(host_path=str(shared), container_path="/rw", mode=pb.Volume.RW)
    container.volumes.add(host_path="data/x", container_path="/data", mode=pb.Volume.RW)
    script = "cat /ro/in; touch /ro/no; echo 1 > /rw/out; echo 2 > /data/y"
    here.launcher.launch(container_spec(script, container=container))
    assert await ended(here) == OK
    assert here.output() == "there"
    assert "Read-only" in here.output(name="stderr")
    assert (shared / "out").read_text() == "1\n"
    assert (here.work_dir / "agents/A1/runs/c1/data/x/y").read_text() == "2\n"


async def test_output_is_not_written_through_a_symlink_planted_by_the_task(here, tmp_path):
    secret = tmp_path / "secret"
    secret.write_text("")
    script = f"cd /mnt/mesos/sandbox; sleep 0.3; rm stdout; ln -s {secret} stdout; echo mine"
    here.launcher.launch(container_spec(script))
    assert await ended(here) == OK
    assert secret.read_text() == ""
    assert here.metrics.snapshot()["docker_output_lost_bytes_total"] == 5


# ---- Ends --------------------------------------------------------------------------------


async def test_docker_exit_code_137_alone_is_not_reported_as_oom(here):
    here.launcher.launch(container_spec("exit 137"))
    assert await ended(here) == code(137)
    assert here.listener.of("limited") is None


async def test_dev_shm_holds_more_than_dockers_default_size(here):
    script = "head -c 100m /dev/zero > /dev/shm/batch"
    here.launcher.launch(container_spec(script, resources=Resources.of(cpus=1, mem=256)))
    assert await ended(here) == OK


async def test_container_over_its_memory_limit_reports_a_memory_limitation(here):
    here.launcher.launch(container_spec("tr '\\0' x </dev/zero | head -c 200m | grep y"))
    _, _, limitation = await here.listener.until("limited")
    assert limitation.reason == pb.TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY
    assert limitation.message.endswith("at its limit of 64 MB")
    assert limitation.resources == Resources.of(mem=64)
    assert await ended(here) == code(137)


async def test_oom_kill_of_a_child_does_not_fail_the_container(here):
    script = "(dd if=/dev/zero of=/dev/null bs=200M count=1); echo $?; sleep 2; exit 0"
    here.launcher.launch(container_spec(script))
    _, _, limitation = await here.listener.until("limited")
    assert not limitation.fatal
    assert (
        "a process of the container, which is still running, at its limit of 64 MB"
        in limitation.message
    )
    assert await ended(here) == OK
    assert here.output() == "137\n"
    assert [event[0] for event in here.listener.events] == ["started", "limited", "ended"]
    assert here.metrics.snapshot()["docker_oom_kills_total"] >= 1


async def test_container_that_ignores_sigterm_is_ended_by_sigkill(here, dockerd):
    here.launcher.launch(container_spec("trap '' TERM; echo on; while :; do sleep 1; done"))
    await eventually(here.output)
    here.launcher.kill("c1", Signal.TERM)
    here.launcher.kill("c1", Signal.KILL)
    assert await ended(here) == Exit(9)
    await eventually(lambda: not dockerd.ids())


async def test_paused_docker_container_can_be_killed(here, dockerd):
    here.launcher.launch(container_spec("sleep 1000"))
    await here.listener.until("started")
    dockerd.client.pause(dockerd.ids()[0])
    here.launcher.kill("c1", Signal.TERM)
    here.launcher.kill("c1", Signal.KILL)
    await ended(here)


async def test_sigterm_reaches_the_program_behind_a_shell(here):
    """Cover a field case: the grace period had no effect on commands started by a shell."""
    polite = "trap 'echo got; exit 0' TERM; { echo on; exec sleep 1000; } & wait"
    here.launcher.launch(container_spec(f"sh -c {shlex.quote(polite)}; echo after"))
    await eventually(here.output)
    here.launcher.kill("c1", Signal.TERM)
    await ended(here)
    assert here.output() == "on\ngot\n"


@pytest.mark.parametrize(
    ("interrupt", "expected"),
    [("kill $$", 143), ("sh -c 'kill $PPID'", 143), ("sh -c 'kill $PPID; exit 3'", 3)],
)
@pytest.mark.extended
async def test_docker_script_interrupted_by_sigterm_does_not_succeed(here, interrupt, expected):
    here.launcher.launch(container_spec(f"echo before; {interrupt}; echo after"))
    assert await ended(here) == code(expected)
    assert here.output() == "before\n"


async def test_externally_removed_container_is_reported_as_killed_or_gone(here, dockerd):
    here.launcher.launch(container_spec("sleep 1000"))
    await here.listener.until("started")
    dockerd.client.remove_container(dockerd.ids()[0], force=True)
    # A race in dockerd decides which of the two is seen first.
    assert await ended(here) in (code(137), Exit(None, GONE))


async def test_kill_during_the_image_pull_stops_the_launch(dockerd, tmp_path, here):
    with dockerd.registry("stall") as address:
        here.launcher.launch(container_spec(container=container_info(image=f"{address}/tiny:1")))
        await asyncio.sleep(0.2)
        here.launcher.kill("c1", Signal.TERM)
        assert await message(here) == STOPPED
    assert len(here.launcher) == 0


# ---- What cannot be had --------------------------------------------------------------------


async def test_launch_rejected_by_docker_fails_with_dockers_error_message(here, dockerd):
    container = container_info()
    container.volumes.add(host_path="/no/such/path", container_path="/x", mode=pb.Volume.RO)
    here.launcher.launch(container_spec(container=container))
    assert "/no/such/path" in await message(here)
    assert not dockerd.ids()


async def test_unsupported_docker_parameter_fails_the_launch_naming_field_and_value(here):
    container = container_info()
    container.docker.parameters.add(key="restart", value="always")
    here.launcher.launch(container_spec(container=container))
    assert (await message(here)).startswith("container.docker.parameters.restart: 'always': ")


async def test_unknown_user_fails_the_launch_naming_the_user(here):
    spec = container_spec()
    spec.user = "nobody-knows-me"
    here.launcher.launch(spec)
    assert "'nobody-knows-me' does not exist" in await message(here)


async def test_container_name_conflict_fails_the_launch_and_spares_the_other_container(
    here, dockerd
):
    stranger = dockerd.run_foreign_container({}, name="mesos-c1")
    here.launcher.launch(container_spec())
    assert "Conflict" in await message(here)
    assert dockerd.running(stranger)
    dockerd.client.remove_container(stranger, force=True)


async def test_container_starts_only_after_its_uris_are_fetched(here):
    for container_id in ("c1", "c2", "c3"):
        spec = container_spec(container_id=container_id)
        spec.command.uris.add(value="http://h/f")
        here.launcher.launch(spec)
    begun = here.fetcher.begun
    await eventually(lambda: len(begun) == 3)
    begun["c1"].set_result(None)
    assert await ended(here) == OK
    begun["c2"].set_exception(Refused("no such host: h"))
    assert await message(here, "c2") == "no such host: h"
    here.launcher.kill("c3", Signal.TERM)
    assert await message(here, "c3") == STOPPED
    assert begun["c3"].cancelled()


# ---- Images --------------------------------------------------------------------------------


async def test_failed_pull_reports_the_image_name_and_the_cause(here):
    image = "localhost:1/none:x"
    here.launcher.launch(container_spec(container=container_info(image=image)))
    text = await message(here)
    assert text.startswith(f"cannot pull image {image!r}: ")
    assert "refused" in text


async def test_missing_docker_image_is_pulled(here, dockerd):
    with dockerd.registry("serve") as address:
        image = f"{address}/pulled:1"
        here.launcher.launch(container_spec("echo here", container=container_info(image=image)))
        assert await ended(here) == OK
    assert here.output() == "here\n"
    dockerd.client.remove_image(image, force=True)


async def test_pulled_image_runs_by_tag_and_by_digest_while_the_registry_is_down(here, dockerd):
    async def run(name, digest=""):
        pin(info := container_info(image=image), digest)
        here.launcher.launch(container_spec("true", container_id=name, container=info))
        assert await ended(here, name) == OK
        return here.listener.digests[name]

    with dockerd.registry("serve") as address:
        image = f"{address}/pinned:1"
        digest = await run("c1")
    assert digest.startswith("sha256:")
    assert here.listener.waits["c1"] == f"pulling image {image!r}"
    assert [await run("c2"), await run("c3", digest)] == [digest] * 2
    dockerd.client.remove_image(image, force=True)


async def test_stalled_image_pull_times_out_and_reports_its_progress(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent", pull_timeout_s=1.0) as here:
        with dockerd.registry("stall") as address:
            image = f"{address}/tiny:1"
            here.launcher.launch(container_spec(container=container_info(image=image)))
            text = await message(here)
    assert text == (
        f"cannot pull image {image!r}: timed out after 1 s (0 of 0 layers done, 0.0 MB downloaded)"
    )


async def test_force_pull_image_pulls_even_if_the_image_is_present(here, dockerd):
    container = container_info(force_pull_image=True)
    here.launcher.launch(container_spec(container=container))
    assert "cannot pull image 'tiny:1'" in await message(here)


async def test_pull_policy_never_fails_the_launch_of_a_missing_image(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent", pull_policy="never") as here:
        here.launcher.launch(container_spec(container=container_info(image="other:1")))
        assert (
            await message(here) == "image 'other:1' is not on this agent, and pulling is disabled"
        )


# ---- Networks --------------------------------------------------------------------------------


async def test_mapped_docker_ports_are_reached_from_the_host(here, dockerd):
    container = container_info(Docker.BRIDGE)
    container.docker.port_mappings.add(host_port=21007, container_port=80)
    here.launcher.launch(
        container_spec(
            "while :; do echo hello | nc -l -p 80; done",
            container=container,
            resources=Resources.of([(21000, 21009)], cpus=1, mem=64),
        )
    )
    await here.listener.until("started")
    await eventually(lambda: "hello" in dockerd.inside("nc", "-w", "1", "127.0.0.1", "21007"))
    (address,) = here.listener.addresses["c1"]
    await eventually(lambda: "hello" in dockerd.inside("nc", "-w", "1", address, "80"))


async def test_docker_none_network_has_only_loopback_and_host_network_has_the_hosts_devices(here):
    for container_id, network in (("c1", Docker.NONE), ("c2", Docker.HOST)):
        container = container_info(network)
        spec = container_spec("ls /sys/class/net", container_id=container_id, container=container)
        here.launcher.launch(spec)
        assert await ended(here, container_id) == OK
    assert here.output("c1").split() == ["lo"]
    assert "docker0" in here.output("c2").split()


async def test_docker_mac_address_parameter_is_applied(here):
    address = "02:42:ac:11:00:63"
    parameters = [pb.Parameter(key="mac-address", value=address)]
    container = container_info(Docker.BRIDGE, parameters=parameters)
    here.launcher.launch(container_spec("cat /sys/class/net/eth0/address", container=container))
    assert await ended(here) == OK
    assert here.output() == f"{address}\n"


# ---- Commands beside it ----------------------------------------------------------------------


async def test_docker_launcher_executes_a_command_inside_the_running_container(here):
    here.launcher.launch(container_spec("touch /there; sleep 1000"))
    await here.listener.until("started")
    argv = ["/bin/sh", "-c", "ls /there; echo $A >&2; exit 3"]
    ran = await here.launcher.run_in("c1", argv, {"A": "b"})
    assert ran is not None
    assert ran.code == 3
    assert sorted(ran.output.split()) == ["/there", "b"]
    missing = await here.launcher.run_in("c1", ["/no/such"], {})
    assert missing is not None
    assert missing.code not in (0, None)
    assert await here.launcher.run_in("unknown", ["true"], {}) is None


async def test_cancelled_command_inside_a_docker_container_is_killed(here, dockerd):
    here.launcher.launch(container_spec("sleep 1000"))
    await here.listener.until("started")
    running = asyncio.create_task(here.launcher.run_in("c1", ["sleep", "987"], {}))
    (docker_id,) = dockerd.ids()
    await eventually(lambda: "sleep 987" in dockerd.command_lines(docker_id))
    running.cancel()
    await asyncio.wait([running])
    assert running.cancelled()
    await eventually(lambda: "sleep 987" not in dockerd.command_lines(docker_id))


# ---- Limits and statistics --------------------------------------------------------------------


async def test_container_limits_are_set_and_follow_resource_updates(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent", cpu_quota=True, pids_limit=50) as here:
        here.launcher.launch(container_spec("sleep 1000", resources=Resources.of(cpus=1, mem=64)))
        await here.listener.until("started")

        def limits() -> list[int]:
            host = dockerd.inspect(container_id="c1")["HostConfig"]
            return [host[name] for name in ("CpuShares", "CpuQuota", "Memory", "MemorySwap")]

        assert limits() == [1024, 100_000, 64 << 20, 64 << 20]
        assert dockerd.inspect(container_id="c1")["HostConfig"]["PidsLimit"] == 50
        here.launcher.update("c1", Resources.of(cpus=1.5, mem=128))
        await eventually(lambda: limits() == [1536, 150_000, 128 << 20, 128 << 20])
        here.launcher.update("c1", Resources.of(cpus=0.5, mem=40))
        await eventually(lambda: limits() == [512, 50_000, 40 << 20, 40 << 20])


async def test_docker_parent_cgroups_are_weighted_by_the_allocated_cpus(dockerd, tmp_path):
    def cores() -> set[float]:
        parents = [group for group in dockerd.groups() if group.name in ("agents", "A1")]
        return {
            int((group / name).read_text()) / per_core
            for group in parents
            for name, per_core in (("cpu.shares", 1024), ("cpu.weight", 100))
            if (group / name).exists()
        }

    async with rig(dockerd, tmp_path / "agent", weight_parent=True) as here:
        here.launcher.launch(container_spec("sleep 1000", resources=Resources.of(cpus=3, mem=64)))
        await eventually(lambda: cores() == {3})
        here.launcher.update("c1", Resources.of(cpus=1.5, mem=64))
        await eventually(lambda: cores() == {1.5})
        here.launcher.kill("c1", Signal.KILL)
        await eventually(lambda: cores() == {1})


async def test_docker_usage_is_reported_under_the_common_metric_names(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent", cpu_quota=True, pids_limit=50) as here:
        script = "i=0; while [ $i -lt 20000 ]; do i=$((i+1)); done; echo on; sleep 1000"
        spec = container_spec(script, container=container_info(Docker.BRIDGE))
        here.launcher.launch(spec)
        await eventually(here.output)
        usage = await here.launcher.usage("c1")
        assert usage["cpu_user_seconds"] + usage["cpu_system_seconds"] > 0
        assert usage["cpu_limit_cores"] == 1
        assert usage["memory_limit_bytes"] == 64 << 20
        assert 0 < usage["memory_rss_bytes"] <= usage["memory_bytes"] + 4096
        # The init process, the shell that waits for SIGTERM, and its command.
        assert (usage["pids"], usage["pids_limit"]) == (3, 50)
        assert {"net_rx_bytes", "net_tx_packets", "cpu_throttled_seconds"} <= usage.keys()
        assert await here.launcher.usage("unknown") == {}


# ---- The end of the agent ----------------------------------------------------------------------


async def test_closing_the_docker_launcher_removes_all_containers_and_cgroups(dockerd, tmp_path):
    async with rig(dockerd, tmp_path / "agent") as here:
        here.launcher.launch(container_spec("sleep 1000"))
        here.launcher.launch(container_spec("sleep 1000", container_id="c2"))
        await here.listener.until("started")
        await here.listener.until("started", "c2")
        assert any("A1" in group.parts for group in dockerd.groups())
    assert not dockerd.ids()
    assert not any("A1" in group.parts for group in dockerd.groups())


async def test_missing_docker_socket_fails_start_naming_the_flag(dockerd, tmp_path):
    made = Rig(dockerd, tmp_path / "agent", socket=tmp_path / "none")
    with pytest.raises(Unavailable, match="No such file or directory") as caught:
        await made.launcher.start()
    assert caught.value.fields["field"] == "docker-socket"
    await made.launcher.close()


# ---- Terminals and named volumes ---------------------------------------------------------


async def test_tty_info_gives_a_sized_terminal_and_all_output_arrives(here):
    container = container_info()
    container.tty_info.window_size.rows, container.tty_info.window_size.columns = 31, 97
    script = (
        'until [ "$(busybox stty size 2>&1)" = "31 97" ]; do sleep 0.05; done; '
        "seq 1 2000; echo err >&2; printf %040000d 0; echo; printf %020000d 0"
    )
    here.launcher.launch(container_spec(script, container=container))
    assert await ended(here) == OK
    lines = [*map(str, range(1, 2001)), "err", "0" * 40000, "0" * 20000]
    assert here.output().splitlines() == lines


async def test_nested_docker_volumes_outlive_their_container(here):
    container = container_info()
    # As Airflow's Mesos provider sends them: the inner mount comes first.
    for name, path in (("dags", "/airflow/dags/"), ("logs", "/airflow/")):
        source = container.volumes.add(container_path=path, mode=pb.Volume.RW).source
        source.type = source.DOCKER_VOLUME
        source.docker_volume.driver, source.docker_volume.name = "local", name
    script = "echo 1 >/airflow/dags/a; echo 2 >/airflow/b"
    here.launcher.launch(container_spec(script, container=container))
    assert await ended(here) == OK
    container.volumes[0].mode = pb.Volume.RO
    script = "cat /airflow/dags/a /airflow/b; ! touch /airflow/dags/c"
    here.launcher.launch(container_spec(script, container_id="c2", container=container))
    assert await ended(here, "c2") == OK
    assert here.output("c2") == "1\n2\n"
