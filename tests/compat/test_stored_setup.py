"""The files of a busy, restored cluster from each release's `setup` are still read in full.

Several of these records have no format number, because older releases ignore them.
"""

import contextlib
import json
from dataclasses import asdict
from types import SimpleNamespace

import pytest
from google.protobuf.json_format import MessageToDict

from agent.checkpoint import heartbeat
from agent.checkpoint.migrate import migrate
from agent.checkpoint.store import Checkpoint
from agent.containers.supervisor import outcomes
from agent.containers.supervisor.client import Supervisors
from agent.core.state.journal import Kind
from agent.templates.outputs import Outputs
from frameworks.jobs.marathon.api.adapter import Adapter
from frameworks.jobs.marathon.api.calls import Call
from master.backup import file as backups
from master.core.state import registry
from master.position_file import PositionFile
from mesos_py.security.authority import Authority
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.security.joining.token import parse_token
from mesos_py.v1 import calendar_pb2, checkpoint_pb2, registry_pb2
from mesos_py.v1.types_pb2 import TaskInfo
from tests.compat.retention import assert_retains, load, read_registry, since
from tests.compat.setup_cluster import AGENT, MASTER
from tests.kit.job_world.marathon import Marathon

pytestmark = since("0.4.0")


@pytest.mark.parametrize("backend", ["sqlite", "zookeeper"])
@pytest.mark.parametrize(
    ("prefix", "kind", "content"),
    [
        (registry.CLUSTER, registry_pb2.Cluster, "rewind"),
        (registry.RESTORATION, registry_pb2.Restoration, "backupTime"),
        (registry.PAST_USAGE, registry_pb2.PastUsage, "thousandths"),
        (registry.AGENT, registry_pb2.Agent, "deadline"),
        ("calendar/", calendar_pb2.Reservation, "course"),
    ],
)
async def test_registry_record_keeps_every_field(stored, backend, prefix, kind, content):
    records = await read_registry(stored / "setup", backend)
    (key,) = (each for each in records if each.startswith(prefix))
    found = MessageToDict(kind.FromString(records[key]))
    assert content in json.dumps(found)
    assert_retains(found, load(stored / "setup/registry-messages.json")[key])


async def test_job_scheduler_reads_submissions_volumes_groups_and_held_runs(stored):
    records, written = await read_registry(stored / "setup"), load(stored / "setup/jobs.json")
    shell = Marathon(0, start_wall_s=written["time"]).shell
    shell.records = {key: data for key, data in records.items() if key.startswith("jobs/")}
    core = shell.load()

    assert_retains(shell.peek("/submissions", core)["submissions"], written["submissions"])
    assert len(written["submissions"]) == 4
    assert [(each.id, each.host, each.size_mb) for each in core.state.volumes] == [
        ("data", AGENT, 10)
    ]
    rewind = core.state.rewind
    assert rewind.held_runs
    assert [rewind.id, rewind.held_runs] == written["rewind"]
    adapter = Adapter(core.state, shell.records)
    group = adapter.handle(Call(core, UNRESTRICTED, "GET", "/v2/groups/shop", {}))
    assert json.loads(group.body)["dependencies"] == ["/db"]


def test_checkpoint_keeps_the_pause_the_notice_and_the_registry_position(stored):
    kinds = {Kind.AGENT: checkpoint_pb2.Agent, Kind.TASK: checkpoint_pb2.Task}
    migrate(stored / "setup/agent")
    with contextlib.closing(Checkpoint(stored / "setup/agent")) as checkpoint:
        found = [kinds[k].FromString(data) for k, _, data in checkpoint.read() if k in kinds]
    assert_retains(list(map(MessageToDict, found)), load(stored / "setup/checkpoint-messages.json"))
    agent, *tasks = found
    assert agent.position.cluster_id == PositionFile(stored / "setup").read().cluster_id
    assert sum(each.pause.HasField("since_monotonic") for each in tasks) == 1
    assert sum(each.was_notified for each in tasks) == 1


def test_heartbeat_is_read_in_full(fixtures):
    machine, time = heartbeat.read(fixtures / "setup/agent")
    written = load(fixtures / "setup/agent/heartbeat.json")
    assert_retains(machine._asdict() | time._asdict(), written)


def test_supervisor_report_and_template_record_are_read(fixtures):
    work_dir = fixtures / "setup/agent"
    (container,) = (each.name for each in work_dir.glob("supervisors/*"))
    report = Supervisors(str(work_dir), print).report(container)
    assert outcomes.targets_in(report).keys() == {"main", "logs"}
    executor = SimpleNamespace(container_id=container, sandbox=())
    outputs = Outputs(str(work_dir), SimpleNamespace(executor=executor, info=TaskInfo()))
    outputs.load()
    assert outputs.variables == {"ANSWER": "42"}


def test_backup_keeps_its_records_and_its_upload(fixtures):
    with (fixtures / "setup/cluster.backup").open("rb") as file:
        backup = backups.read(file, file.name)
    assert len(backup.header.uploads) == 1
    records = {key: data.hex() for key, data in backup.snapshot.records.items()}
    assert_retains([MessageToDict(backup.header), records], load(fixtures / "setup/backup.json"))


def test_security_directory_and_join_tokens_are_read(stored):
    assert Authority(stored / "setup/prod").authorizer().is_administrator("admin")
    for name in ("agents", MASTER):
        token = parse_token((stored / f"setup/prod/{name}.token").read_text(), name)
        assert_retains(asdict(token), load(stored / "setup/tokens.json")[name])
