"""Operator calls that describe the master."""

from mesos_py.transport import rpc
from mesos_py.v1 import operator_pb2 as op
from mesos_py.version import VERSION

Call = op.Call


async def test_health_flags_version_and_master_calls_describe_the_master(scene):
    assert (await scene.ask(Call.GET_HEALTH)).get_health.healthy
    (flag,) = (await scene.ask(Call.GET_FLAGS)).get_flags.flags
    assert (flag.name, flag.value) == ("port", "5050")
    version = (await scene.ask(Call.GET_VERSION)).get_version.version_info
    assert version.version == VERSION
    assert version.protocol_version == rpc.PROTOCOL_VERSION
    master = (await scene.ask(Call.GET_MASTER)).get_master
    assert (master.master_info.id, master.start_time, master.elected_time) == ("m", 4.0, 5.0)
    assert (master.epoch, master.leading) == (3, True)


async def test_get_metrics_reports_cluster_gauges_and_counters(scene):
    scene.world.agent()
    framework = scene.world.framework(failover_timeout=60.0)
    framework.start("t1")
    framework.call(type=77)
    scene.shell.guarded("step", lambda: 1 / 0)
    found = (await scene.ask(Call.GET_METRICS)).get_metrics.metrics
    metrics = {metric.name: metric.value for metric in found}
    assert metrics["master/agents"] == metrics["master/agents_connected"] == 1
    assert metrics["master/frameworks"] == metrics["master/tasks"] == 1
    assert metrics["master/tasks_launched"] == 1
    assert metrics["master/dropped/call-unknown"] == 1
    assert metrics["master/step_failures"] == 1
