"""Data written by each release (see fixture_writers) is still read in full.

The other test_stored_* files cover histories, images and security files.
tests/integration/upgrade covers the work directories, the gRPC protocol and the warden socket.
"""

import contextlib
import hashlib
import io
import json
import os
import pickle
import re
import subprocess
import sys
import tarfile
from dataclasses import asdict
from typing import Any

import msgspec
import pytest

import mesos_py
from agent.checkpoint.migrate import migrate
from agent.checkpoint.store import Checkpoint
from agent.containers.docker import settings as docker_settings
from agent.containers.docker.logs import Entry, Positions
from agent.containers.warden.client import read_results
from agent.core.state.journal import Kind
from agent.default_executor.program import limits_of
from agent.sandboxes.removals import Removals
from frameworks.flow.core.jobs import parse_job
from frameworks.flow.service.store import Store as FlowStore
from frameworks.mapreduce import functions
from frameworks.mapreduce.data.input.listing import InputFile
from frameworks.mapreduce.data.input.manifests import Manifest
from frameworks.mapreduce.data.locations import Block
from frameworks.mapreduce.data.shuffle.hashing import of_bytes, of_parts
from frameworks.mapreduce.data.shuffle.map_output import MapOutput
from frameworks.mapreduce.data.shuffle.segments import codec_of
from frameworks.mapreduce.model.codec import decode, from_worker, to_worker
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.work import Failure, MapDone, ReduceDone, Segment, Work
from frameworks.mapreduce.tracker.state.journal import Journal
from frameworks.mapreduce.tracker.state.store import Store, decode_entries
from frameworks.rdd import SparkContext, StorageLevel
from frameworks.rdd.api.checkpoints import read as read_checkpoint
from frameworks.rdd.compute.hashing import portable_hash
from frameworks.runtime.migrate import loads as load_pickle
from frameworks.torque.backend_setup import _ports as read_ports
from frameworks.torque.lifecycle import _load_options as read_options
from frameworks.torque.options import TorqueOptions
from frameworks.torque.state_file import read as read_wrapper_state
from frameworks.torque.views import read as read_status
from frameworks.webfarm.state import StateDirectory
from master.plans.parser import load as load_plan
from master.registry.sqlite import SqliteStorage
from master.uploads.flags import UploadFlags
from master.uploads.store import UploadStore
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.cli.main import run as run_cli
from mesos_py.election.zookeeper import layout
from mesos_py.formats import UnsupportedFormat, pop_format
from tests.compat import samples
from tests.compat.release import versions_since
from tests.compat.retention import assert_retains, load, read_registry, since
from tests.compat.samples import JOB_ID
from tests.kit.mapreduce.shuffle import read_segment

# ---- Master


@pytest.mark.parametrize("backend", ["sqlite", "zookeeper"])
async def test_registry_records_from_an_earlier_release_are_read_unchanged(
    fixtures, stored, backend
):
    records = await read_registry(stored / "cluster", backend)
    added = {"cluster"} if fixtures.name in versions_since("0.4.0") else set()
    expected = {"agent", "weight", "role", "maintenance", *added}
    assert {key.split("/")[0] for key in records} == expected


@since("0.3.0")
@pytest.mark.parametrize("backend", ["sqlite", "zookeeper"])
@pytest.mark.parametrize(("format", "prefix"), [(2, "owners"), (4, "security-policy"), (5, "jobs")])
async def test_registry_with_owners_a_policy_or_jobs_from_an_earlier_release_is_read_unchanged(
    stored, backend, format, prefix
):
    records = await read_registry(stored / f"tenants/registry-{format}", backend)
    assert prefix in {key.split("/")[0] for key in records}


@since("0.2.0")
async def test_registry_with_resource_plans_and_owners_from_an_earlier_release_is_read_unchanged(
    stored,
):
    storage = SqliteStorage(stored / "plans")
    try:
        records = (await storage.claim()).records
    finally:
        await storage.close()
    written = load(stored / "plans/registry-records.json")
    assert {key: data.hex() for key, data in records.items()} == written
    assert {"plan/1", "plan/2"} < records.keys()


@since("0.2.0")
def test_resource_plan_file_from_an_earlier_release_is_readable(fixtures):
    plan = load_plan((fixtures / "plans/departments.toml").read_text())
    assert plan.name == "departments"
    assert {"web", "research/training", "research/reports"} < set(plan.consumers)


@since("0.3.0")
def test_durable_upload_from_an_earlier_release_is_served_only_to_its_user(stored):
    (path,) = (stored / "tenants/master/uploads").iterdir()
    digest = hashlib.sha256(path.read_bytes()).hexdigest()
    with contextlib.closing(UploadStore(stored / "tenants/master", UploadFlags())) as uploads:
        data = uploads.read("nobody", digest, 0, 1 << 20).data
        with pytest.raises(mesos_py.NotFound):
            uploads.read("daemon", digest, 0, 1 << 20)
    with tarfile.open(fileobj=io.BytesIO(data)) as archive:
        assert archive.extractfile("input").read() == b"uploaded\n"


def test_zookeeper_candidate_node_format_is_compatible_with_earlier_releases(fixtures):
    node = fixtures / "cluster/json.info_0000000007"
    assert layout.sequence_of(node.name) == 7
    assert str(layout.decode(node.read_bytes())) == "127.0.0.1:5060"
    assert_retains(json.loads(layout.encode(samples.MASTER_INFO)), json.loads(node.read_bytes()))


# ---- Agent


def test_checkpoint_record_kinds_of_earlier_releases_still_exist(fixtures):
    assert set(load(fixtures / "agent/checkpoint-kinds.json")) <= {kind.value for kind in Kind}


@since("0.3.0")
@pytest.mark.parametrize("format", [1, 2, 3])
def test_checkpoint_with_a_running_task_from_an_earlier_release_is_read_unchanged(stored, format):
    directory = stored / f"checkpoints/{format}"
    migrate(directory)
    with contextlib.closing(Checkpoint(directory)) as checkpoint:
        records = [[kind.value, list(key), data.hex()] for kind, key, data in checkpoint.read()]
    assert records == load(directory / "records.json")
    assert ["stored", "sleeper"] in [key[:2] for _, key, _ in records]


def test_warden_exit_status_file_from_an_earlier_release_is_readable(stored):
    assert read_results(str(stored / "agent")) == samples.WARDEN_RESULTS


def test_sandbox_removal_record_from_an_earlier_release_is_readable(stored):
    removal = Removals(stored / "agent/removed").of_container("container")
    assert_retains(removal, ["container", "framework", "executor", 1.5])


def test_docker_labels_of_earlier_releases_are_still_defined(fixtures):
    for label in load(fixtures / "agent/docker-labels.json"):
        assert label in vars(docker_settings).values()


def test_docker_logs_resume_from_positions_saved_by_an_earlier_release(fixtures):
    positions = Positions.resumed((fixtures / "agent/docker-positions.json").read_text(), [4, 4])
    positions.resume()
    assert positions.since() == "1767225601.000000000"
    assert positions.take([Entry(*entry) for entry in samples.DOCKER_LOG]) == [b"new\n", b""]


def test_default_executor_limits_from_an_earlier_release_are_parsed_in_full(fixtures):
    text = (fixtures / "agent/executor-limits.json").read_text()
    assert_retains(limits_of(text), json.loads(text))


def test_fetcher_runs_a_job_written_by_an_earlier_release(fixtures, tmp_path):
    (tmp_path / "input").write_text("content")
    job = load(fixtures / "agent/fetcher-job.json")
    job["items"][0]["uri"] = (tmp_path / "input").as_uri()
    job["sandbox"] = os.open(tmp_path, os.O_RDONLY)
    with subprocess.Popen(
        [sys.executable, "-m", "agent.fetcher"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        pass_fds=[job["sandbox"]],
        bufsize=0,
    ) as fetcher:
        os.close(job["sandbox"])
        assert fetcher.stdin is not None
        assert fetcher.stdout is not None
        # The fetcher exits when stdin closes, so communicate() cannot be used.
        fetcher.stdin.write(json.dumps(job).encode() + b"\n")
        events = [json.loads(line)["what"] for line in fetcher.stdout]
    assert [event for event in events if event != "bytes"] == ["start", "got", "done"]
    assert (tmp_path / "bin/tool").read_text() == "content"
    assert (tmp_path / "bin/tool").stat().st_mode & 0o100


# ---- MapReduce


def test_mapreduce_journal_from_an_earlier_release_is_read_in_full(stored):
    written = [
        json.loads(line.partition(" ")[2])
        for path in sorted((stored / "mapreduce/state/journal").glob("*/*"))
        for line in path.read_text().splitlines()[1:-1]
    ]
    assert len({record["type"] for record in written}) == 14
    _, entries = Journal.take_over(Store(str(stored / "mapreduce/state")).directory, "third")
    assert_retains(decode_entries(entries), written)


def test_mapreduce_state_files_from_an_earlier_release_are_read_in_full(fixtures, stored):
    state = stored / "mapreduce/state"
    store = Store(str(state))
    assert store.framework_id() == load(fixtures / "mapreduce/state/framework.json")["id"]
    assert_retains(store.tracker(2), load(fixtures / "mapreduce/state/trackers/000002.json"))
    assert_retains(store.summary(JOB_ID), load(fixtures / f"mapreduce/state/history/{JOB_ID}.json"))
    tasks = (state / f"history/{JOB_ID}.tasks.json").read_text().splitlines()
    assert_retains(store.tasks(JOB_ID), [json.loads(task) for task in tasks])
    job = (state / f"jobs/{JOB_ID}/job.json").read_bytes()
    assert_retains(decode(JobSpec, job, "job.json"), json.loads(job))


@since("0.2.0")
def test_mapreduce_shuffle_token_from_an_earlier_release_is_readable(stored):
    token = Store(str(stored / "mapreduce/state")).shuffle_token()
    assert token == (stored / "mapreduce/shuffle-token.txt").read_text()


_MESSAGE_DECODERS: dict[str, Any] = {
    "from-worker": from_worker,
    "to-worker": to_worker,
    "work": lambda data: decode(Work, data, "work"),
    "map-done": lambda data: decode(MapDone, data, "result"),
    "reduce-done": lambda data: decode(ReduceDone, data, "result"),
    "failure": lambda data: decode(Failure, data, "result"),
}


@pytest.mark.parametrize("name", _MESSAGE_DECODERS)
def test_mapreduce_worker_messages_from_an_earlier_release_are_decoded_in_full(fixtures, name):
    for line in (fixtures / f"mapreduce/{name}.jsonl").read_bytes().splitlines():
        assert_retains(_MESSAGE_DECODERS[name](line), json.loads(line))


@pytest.mark.parametrize("name", ["plain", "compressed"])
def test_map_output_from_an_earlier_release_matches_what_a_current_worker_writes(
    fixtures, name, tmp_path
):
    spec, segments = msgspec.convert(
        load(fixtures / f"mapreduce/map-{name}.json"), tuple[JobSpec, list[Segment]]
    )

    def partitions(path, index):
        return [b"".join(read_segment(path, segment, codec_of(spec))) for segment in index]

    old = partitions(fixtures / f"mapreduce/map-{name}.out", segments)
    assert b"".join(old).count(b"\n") == len(samples.MAP_LINES)
    output = MapOutput(tmp_path / "new", spec, 1 << 24, tmp_path)
    output.add(b"".join(samples.MAP_LINES))
    assert partitions(tmp_path / "new", output.finish()) == old
    output.close()


def test_mapreduce_partition_hashes_match_earlier_releases(fixtures):
    hashes = [[of_bytes(key), of_parts([key, b"x"])] for key in samples.BYTE_KEYS]
    assert hashes == load(fixtures / "mapreduce/hashes.json")


def test_mapreduce_intermediate_values_from_an_earlier_release_are_decoded(fixtures):
    lines = (fixtures / "mapreduce/values.txt").read_bytes().split(b"\n")
    assert [functions.decoded_value(line) for line in lines] == samples.MAP_VALUES


def test_mapreduce_function_pickled_by_reference_in_an_earlier_release_loads(fixtures):
    assert functions.unpacked((fixtures / "mapreduce/count.pickle").read_bytes()) is functions.count


def test_mapreduce_function_pickled_by_value_in_an_earlier_release_runs(fixtures, capsys):
    path = fixtures / f"mapreduce/mapper.{sys.implementation.cache_tag}.pickle"
    if not path.exists():
        pytest.skip("the fixture contains bytecode of another Python version")
    assert list(functions.unpacked(path.read_bytes())("word")) == [("word", 1)]
    assert capsys.readouterr().err == "reporter:status:mapping\nreporter:counter:demo,words,1\n"


def test_mapreduce_function_pickled_by_an_older_python_is_refused_and_not_run(fixtures):
    data = (fixtures / "mapreduce/mapper.cpython-311.pickle").read_bytes()
    with pytest.raises(pickle.UnpicklingError, match="another version of Python"):
        functions.unpacked(data)


def test_mapreduce_block_location_manifest_from_an_earlier_release_is_readable(fixtures):
    manifest = Manifest(f"manifest:{fixtures}/mapreduce/manifest.json", {})
    whole, blocks = manifest.hosts(
        [InputFile(f"file://{url}", 20, True) for url in ("/data/x", "/big")]
    )
    assert [block.hosts for block in whole] == [("node1",)]
    assert blocks == [Block(5, 10, ("node2",))]


# ---- RDD


def test_rdd_pickle_files_from_an_earlier_release_are_readable(fixtures):
    with SparkContext("local[1]", "compat") as context:
        grouped, results, values = (
            context.pickleFile(str(fixtures / "rdd" / name), 1).collect()
            for name in ("grouped", "results", "sdk")
        )
    assert {key: list(group) for key, group in grouped} == {"a": [1, 3], "b": [2]}
    stats, total, level = results
    assert (stats.count(), stats.mean(), stats.min(), stats.max()) == (3, 3.0, 1.0, 6.0)
    assert stats.sampleVariance() == pytest.approx(7)
    assert (total, total.low, total.high) == (9.0, 9.0, 9.0)
    assert level == StorageLevel.MEMORY_ONLY
    assert values == samples.sdk_values()
    assert list(mesos_py.volumes_in(values[1])) == ["orders"]


def test_rdd_checkpoint_from_an_earlier_release_is_readable(fixtures):
    directory = str(fixtures / "rdd/checkpoint")
    groups = {
        key: list(group) for part in (0, 1) for key, group in read_checkpoint(directory, part)
    }
    assert groups == {"a": [1, 3], "b": [2]}


def test_rdd_partition_hashes_match_earlier_releases(fixtures):
    assert [portable_hash(key) for key in samples.RDD_KEYS] == load(fixtures / "rdd/hashes.json")


def test_error_pickled_by_an_earlier_release_keeps_its_type_and_fields(fixtures):
    error = load_pickle((fixtures / "rdd/error.pickle").read_bytes())
    assert type(error) is mesos_py.NotFound
    assert error.fields.keys() == mesos_py.NotFound("task", "t1").fields.keys()


# ---- Flow and Spark


@since("0.2.0")
def test_flow_scheduler_queue_from_an_earlier_release_is_readable(stored):
    with contextlib.closing(FlowStore(stored / "flow")) as queue:
        framework_id, jobs = queue.framework_id(), list(queue.jobs())
    rows = [
        {**job._asdict(), "tasks": {index: task._asdict() for index, task in job.tasks.items()}}
        for job in jobs
    ]
    assert_retains({"framework_id": framework_id, "jobs": rows}, load(stored / "flow/queue.json"))
    assert [parse_job(json.loads(job.document)).instances for job in jobs] == [2, 1, 1]


@since("0.2.0")
def test_spark_status_from_an_earlier_release_is_readable(stored, capsys):
    # The status counts only while `spark up` holds the lock.
    lock = DirectoryLock(stored / "spark")
    try:
        run_cli(["spark", "status", "--state-dir", str(stored / "spark"), "--json"])
    finally:
        lock.release()
    written = load(stored / "spark/status.json")
    del written["master"]
    assert_retains(json.loads(capsys.readouterr().out), [written])


# ---- Torque and the web farm


def test_torque_state_files_from_an_earlier_release_are_read_in_full(fixtures, stored):
    state = stored / "torque"
    wrapper = asdict(read_wrapper_state(state / "wrapper.json"))
    assert_retains(
        {**wrapper, "nodes": [*wrapper["nodes"].values()]}, load(fixtures / "torque/wrapper.json")
    )
    assert_retains(
        read_options(state), {**load(fixtures / "torque/options.json"), "state_dir": str(state)}
    )
    assert read_ports(TorqueOptions(master="", state_dir=state)) == (6817, 6818)


@since("0.3.0")
def test_torque_node_deadline_and_reservation_from_an_earlier_release_are_read(
    fixtures,
):
    path = fixtures / "torque/wrapper-2.json"
    wrapper = asdict(read_wrapper_state(path))
    assert_retains({**wrapper, "format": 2, "nodes": [*wrapper["nodes"].values()]}, load(path))


def test_torque_status_command_reads_a_status_file_from_an_earlier_release(
    fixtures, stored, capsys
):
    run_cli(["torque", "status", "--state-dir", str(stored / "torque"), "--json"])
    (status,) = json.loads(capsys.readouterr().out)
    # The command replaces `problem`, because the wrapper is not running.
    assert_retains(status, {**load(fixtures / "torque/status.json"), "problem": status["problem"]})


def test_webfarm_state_files_from_an_earlier_release_are_read_in_full(fixtures, stored):
    state = StateDirectory(stored / "webfarm")
    farm = load(fixtures / "webfarm/farm.json")
    assert farm.pop("format") == 1
    assert_retains(state.record(), farm)
    assert_retains(state.request(), load(fixtures / "webfarm/wish.json"))
    assert_retains(state.status(), load(fixtures / "webfarm/status.json"))


# ---- Format versions

_READERS: dict[str, Any] = {
    "mapreduce/state/framework.json": lambda path: Store(str(path.parent)).framework_id(),
    "mapreduce/state/trackers/000002.json": lambda path: Store(str(path.parents[1])).tracker(2),
    "mapreduce/state/journal/000002/00000002": lambda path: Journal.take_over(
        Store(str(path.parents[2])).directory, "third"
    ),
    f"mapreduce/state/history/{JOB_ID}.json": lambda path: Store(str(path.parents[1])).summary(
        JOB_ID
    ),
    f"mapreduce/state/history/{JOB_ID}.tasks.json": lambda path: Store(str(path.parents[1])).tasks(
        JOB_ID
    ),
    f"mapreduce/state/jobs/{JOB_ID}/job.json": lambda path: decode(
        JobSpec, path.read_bytes(), path.name
    ),
    "torque/wrapper.json": read_wrapper_state,
    "torque/status.json": read_status,
    "torque/options.json": lambda path: read_options(path.parent),
    "torque/chosen.json": lambda path: read_ports(TorqueOptions(master="", state_dir=path.parent)),
    "webfarm/farm.json": lambda path: StateDirectory(path.parent).record(),
    "webfarm/wish.json": lambda path: StateDirectory(path.parent).submit_request(down=True),
    "webfarm/status.json": lambda path: StateDirectory(path.parent).status(),
}


@pytest.mark.parametrize("name", _READERS)
def test_state_file_in_a_newer_format_is_refused_and_left_unchanged(stored, name):
    def contents():
        return {path: path.read_bytes() for path in stored.directory.rglob("*") if path.is_file()}

    path = stored / name
    text, found = re.subn(r'"format": ?1\b', '"format": 99', path.read_text(), count=1)
    path.write_text(text if found else '{"format": 99, ' + text[1:])
    before = contents()
    with pytest.raises(UnsupportedFormat, match=rf"{path.name}.*newer.*upgrade mesos-py"):
        _READERS[name](path)
    assert contents() == before


@pytest.mark.parametrize("name", _MESSAGE_DECODERS)
def test_worker_message_in_a_newer_format_is_refused(name):
    with pytest.raises(UnsupportedFormat):
        _MESSAGE_DECODERS[name](b'{"format": 2}')


@pytest.mark.parametrize("version", [0, "1", 1.0, True, None])
def test_invalid_stored_format_version_is_refused(version):
    with pytest.raises(UnsupportedFormat, match="not a valid format version"):
        pop_format("state.json", {"format": version})


def test_new_state_files_record_their_format_version(tmp_path):
    store = Store(str(tmp_path))
    store.framework_id()
    Journal.take_over(store.directory, "first")
    read_wrapper_state(tmp_path / "wrapper.json").save()
    for name, version in (
        ("framework.json", 1),
        ("journal/000001/00000000", 1),
        ("wrapper.json", 2),
    ):
        assert json.JSONDecoder().raw_decode((tmp_path / name).read_text())[0]["format"] == version


def test_webfarm_request_file_has_the_same_keys_as_in_earlier_releases(fixtures, tmp_path):
    StateDirectory(tmp_path).submit_request(down=True)
    assert (
        json.loads((tmp_path / "wish.json").read_text()).keys()
        == load(fixtures / "webfarm/wish.json").keys()
    )
