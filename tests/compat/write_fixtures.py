# mypy: ignore-errors
"""Writer of tests/fixtures/7c86d7a; run it with `python -m tests.compat.generate fixtures`.

This module runs under the release, so it uses the release's module paths and test kit.
"""

import asyncio
import itertools
import json
import pickle
import shutil
import sys
import tarfile
import tempfile
import typing
from dataclasses import asdict
from pathlib import Path

import msgspec.inspect as schema

import mesos_py
from agent.containers import wire
from agent.containers.docker import logs as docker_logs
from agent.containers.docker import settings as docker_settings
from agent.core.journal import Kind
from agent.default_executor.program import command_line
from agent.fetcher.fetcher import Limits
from agent.fetcher.job import Item, Job
from agent.sandboxes.removals import Removal, Removals
from frameworks.mapreduce import functions, messages, records, work
from frameworks.mapreduce.core.views import TaskView
from frameworks.mapreduce.data import hashing, manifests
from frameworks.mapreduce.data.mapout import MapOutput
from frameworks.mapreduce.job import JobSpec, Program
from frameworks.mapreduce.tracker import store
from frameworks.mapreduce.tracker.journal import Journal
from frameworks.rdd import SparkContext
from frameworks.rdd.hashing import portable_hash
from frameworks.torque import book, bringing, serving, views
from frameworks.torque.core.records import Size
from frameworks.torque.options import TorqueOptions
from frameworks.webfarm import state as farm
from master.registry.sqlite import SqliteStorage
from mesos_py.election.zookeeper import layout
from tests.compat import samples
from tests.compat.samples import FIXTURES, JOB_ID
from tests.kit.cluster import Cluster
from tests.kit.fake_tree import World
from tests.kit.framework import Framework
from tests.kit.on_fake_tree import OnFake

_FUNCTION = """\
from frameworks.mapreduce import count, set_status
def mapper(line):
    set_status("mapping")
    for word in line.split():
        count("demo", "words")
        yield word, 1
"""
_numbers = itertools.count(2)


def write():
    shutil.rmtree(FIXTURES, ignore_errors=True)
    for writer in (cluster, agent, mapreduce, rdd, torque, webfarm):
        out = FIXTURES / writer.__name__
        out.mkdir(parents=True)
        with tempfile.TemporaryDirectory() as scratch:
            writer(out, Path(scratch))


def _json(path, content):
    path.write_text(json.dumps(content, indent=1) + "\n")


def cluster(out, scratch):
    """Archive the work directories of a real master and agent, and copy the registry."""
    with Cluster(scratch, hostname="master") as running:
        running.start_agent("a", samples.AGENT_RESOURCES, tasks_on_exit="keep")
        for command in samples.OPERATOR_COMMANDS:
            assert running.cli(*command.split()).code == 0, command
        with Framework(running.address, framework_id="stored", roles=["db"]) as framework:
            offer = framework.offer()
            volume = mesos_py.volumes_in(mesos_py.Room(offer).left)["orders"]
            script = "echo logged; echo stored > data/file"
            task = framework.task(script, offer, task_id="writer", resources=volume)
            framework.driver.launch_tasks(offer, task)
            framework.status("writer", mesos_py.TASK_FINISHED)
            running.wait_for_history("stored")
        (out / "agent_id").write_text(running.agent_id("a"))
    with tarfile.open(out / "work-dirs.tar.gz", "w:gz") as archive:
        for name in ("master", "a"):
            archive.add(scratch / name, name)
    shutil.copy(scratch / "master/registry.sqlite", out)
    asyncio.run(_zookeeper_registry(out, scratch / "master"))
    (out / f"{layout.PREFIX}0000000007").write_bytes(layout.encode(samples.MASTER_INFO))


async def _zookeeper_registry(out, work_dir):
    world = World()
    sqlite, zookeeper = SqliteStorage(work_dir), OnFake(world)
    stored = (await sqlite.claim()).records
    await zookeeper.claim()
    await zookeeper.write([stored])
    await sqlite.close()
    await zookeeper.close()
    _json(out / "registry-records.json", {key: data.hex() for key, data in stored.items()})
    _json(out / "zookeeper-nodes.json", {path: node[0].hex() for path, node in world.nodes.items()})


def agent(out, scratch):
    (out / wire.ENDS_NAME).write_bytes(wire.pack(samples.WARDEN_RESULTS))
    Removals(out / "removed").add(Removal("container", "framework", "executor", 1.5))
    positions = docker_logs.Positions()
    positions.take([docker_logs.Entry(*entry) for entry in samples.DOCKER_LOG[:2]])
    (out / "docker-positions.json").write_text(positions.to_text([4, 4]))
    labels = [value for name, value in vars(docker_settings).items() if name.startswith("LABEL_")]
    _json(out / "docker-labels.json", labels)
    _json(out / "checkpoint-kinds.json", [kind.value for kind in Kind])
    (out / "executor-limits.json").write_text(command_line(Limits(0, 2.0, 3.0, 4, "/opt"), "")[-2])
    item = Item(
        uri="file:///input",
        shown="input",
        target=["bin", "tool"],
        executable=True,
        extract=False,
        checksum=None,
        source=None,
    )
    _json(
        out / "fetcher-job.json", Job(items=[item], user=None, sandbox=3, sink=None, max_bytes=1000)
    )


def _sample(kind, name=""):
    """Build a value with no field at its default, so that a dropped field is detected."""
    match kind:
        case schema.StructType():
            return kind.cls(**{f.name: _sample(f.type, f.name) for f in kind.fields})
        case schema.UnionType():
            return _sample(kind.types[0], name)
        case schema.VarTupleType():
            return (_sample(kind.item_type, name),)
        case schema.DictType():
            return {"key": _sample(kind.value_type)}
        case schema.LiteralType():
            return kind.values[-1]
        case schema.StrType() if name.startswith("attempt"):
            return JOB_ID.replace("job", "attempt") + "_m_000000_0"
        case schema.StrType():
            return JOB_ID if name == "job_id" else f"some {name}"
    number = next(_numbers)
    return {
        schema.IntType: number,
        schema.FloatType: number + 0.5,
        schema.BoolType: True,
        schema.BytesType: b"\0\xff",
    }[type(kind)]


def _variants(*classes):
    """Yield a sample of each class, and one more for every other value of a Literal field."""
    for cls in classes:
        kind = schema.type_info(cls)
        sample = _sample(kind)
        yield sample
        fields = {f.name: getattr(sample, f.name) for f in kind.fields}
        for field in kind.fields:
            for value in getattr(field.type, "values", ())[:-1]:
                yield cls(**{**fields, field.name: value})


def mapreduce(out, scratch):
    state = store.Store(str(out / "state"))
    state.framework_id()
    state.add_tracker(next(_variants(store.TrackerRecord)))
    state.put_job(next(_variants(JobSpec)))
    state.put_history(next(_variants(store.Summary)), list(_variants(TaskView)))
    entries = store.entries_of(_variants(*typing.get_args(store.Line)))
    # Two epochs produce all four kinds of file: begin, snapshot, log and seal.
    Journal.take_over(state.place, "first")[0].begin([])
    journal, _ = Journal.take_over(state.place, "second")
    journal.begin(entries[:2])
    journal.append(entries[2:])

    for name, classes in {
        "from-worker": typing.get_args(messages.FromWorker),
        "to-worker": typing.get_args(messages.ToWorker),
        "work": [work.Work],
        "map-done": [work.MapDone],
        "reduce-done": [work.ReduceDone],
        "failure": [work.Failure],
    }.items():
        (out / f"{name}.jsonl").write_bytes(
            b"".join(records.encode(each) + b"\n" for each in _variants(*classes))
        )

    for name, compress in {"plain": "false", "compressed": "true"}.items():
        spec = JobSpec(
            job_id=JOB_ID,
            name=name,
            user="user",
            inputs=(),
            output="",
            mapper=Program(command="cat"),
            reducer=Program(command="cat"),
            reduces=3,
            conf={"mapreduce.map.output.compress": compress},
        )
        output = MapOutput(out / f"map-{name}.out", spec, 1 << 24, scratch)
        output.add(b"".join(samples.MAP_LINES))
        (out / f"map-{name}.json").write_bytes(records.encode((spec, output.finish())))
        output.close()
    _json(
        out / "hashes.json",
        [[hashing.of_bytes(k), hashing.of_parts([k, b"x"])] for k in samples.BYTE_KEYS],
    )
    (out / "values.txt").write_bytes(b"\n".join(map(functions.encoded_value, samples.MAP_VALUES)))

    script = {"__name__": "__main__"}
    exec(compile(_FUNCTION, "user_job.py", "exec"), script)
    (out / f"mapper.{sys.implementation.cache_tag}.pickle").write_bytes(
        functions.packed(script["mapper"])
    )
    (out / "count.pickle").write_bytes(functions.packed(functions.count))
    files = {"/data/": ["node1"], "/big": [manifests._Block(5, 10, ("node2",))]}
    (out / "manifest.json").write_bytes(records.encode(manifests._Manifest(files)))


def rdd(out, scratch):
    with SparkContext("local[1]", "fixtures") as context:
        context.setCheckpointDir(str(scratch))
        grouped = context.parallelize([("a", 1), ("b", 2), ("a", 3)], 1).groupByKey(2)
        grouped.checkpoint()
        grouped.saveAsPickleFile(str(out / "grouped"))
        shutil.copytree(grouped.getCheckpointFile().removeprefix("file:"), out / "checkpoint")
        numbers = context.parallelize([1.0, 2.0, 6.0], 1)
        results = [numbers.stats(), numbers.sumApprox(60_000), numbers.cache().getStorageLevel()]
        context.parallelize(results, 1).saveAsPickleFile(str(out / "results"))
        context.parallelize(samples.sdk_values(), 1).saveAsPickleFile(str(out / "sdk"), 3)
    (out / "error.pickle").write_bytes(pickle.dumps(mesos_py.NotFound("task", "t1"), 5))
    _json(out / "hashes.json", [portable_hash(key) for key in samples.RDD_KEYS])


def torque(out, scratch):
    node = book.Entry("node7", "agent", "host", Size(2, 512), "127.0.0.7")
    book.Book(out / "wrapper.json", "framework", 7, {node.name: node}).save()
    # A relative state directory keeps local paths out of options.json.
    options = TorqueOptions(
        master="127.0.0.1:5060",
        state_dir=Path("state"),
        port=6817,
        node_port=6818,
        munge_socket=Path("/run/munge"),
        max_nodes=9,
    )
    serving._remember(options)
    bringing._ports(options)
    shutil.copytree("state", out, dirs_exist_ok=True)
    nodes = [views.NodeView("node7", "host", "agent", "up", 2, 512, 1.5)]
    views.View(nodes, 1, 2, 3, {"4": "too large"}, "cpus", "none").write(out / "status.json")


def webfarm(out, scratch):
    state = farm.StateDirectory(out)
    rollout = farm.Rollout("/srv/new", 3, "/srv/old", 2, 4, "rolling", "deployed")
    instance = farm.Instance("task", "agent", "host", "127.0.0.1", 8080, 2)
    state.keep(farm.Record("127.0.0.1:5060", "framework", 5, 6, "/srv/old", rollout, [instance]))
    state.make_wish(site="/srv/next", down=True)
    state.show({"wanted": 5, "rollout": asdict(rollout), "balancer": None, "servers": []})
