"""Operator calls about the master process: health, version, flags, metrics and log level."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from master.api.metrics.exporter import gauges
from master.api.runtime.shell import Shell
from mesos_py.telemetry.log_level import Verbosity
from mesos_py.transport import rpc
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.version import VERSION


class TermInfo(NamedTuple):
    """The process start time, election time and epoch of the current leader term."""

    started_wall_s: float
    elected_wall_s: float
    epoch: int


class MasterCalls:
    """The calls that describe the leading master or change its log level."""

    def __init__(self, shell: Shell, flags: Mapping[str, str], term_info: TermInfo) -> None:
        self._shell = shell
        self.flags = flags
        self.term_info = term_info
        self._verbosity = Verbosity()

    def get_metrics(self) -> op.Response:
        c = self._shell.core.cluster
        stats = gauges(c, self._shell.failures, self._shell.now())
        stats.update(c.counters)
        metrics = [pb.Metric(name=f"master/{n}", value=v) for n, v in sorted(stats.items())]
        return op.Response(
            type=op.Response.GET_METRICS, get_metrics=op.Response.GetMetrics(metrics=metrics)
        )

    def get_master(self) -> op.Response:
        response = op.Response.GetMaster(
            master_info=self._shell.core.cluster.info,
            start_time=self.term_info.started_wall_s,
            elected_time=self.term_info.elected_wall_s,
            epoch=self.term_info.epoch,
            leading=True,
            registry_warning=self._shell.core.cluster.identity.warning or None,
        )
        return op.Response(type=op.Response.GET_MASTER, get_master=response)

    def get_logging_level(self) -> op.Response:
        found = op.Response.GetLoggingLevel(level=self._verbosity.level)
        return op.Response(type=op.Response.GET_LOGGING_LEVEL, get_logging_level=found)

    def set_logging_level(self, call: op.Call) -> op.Response:
        request = call.set_logging_level
        self._verbosity.set(request.level, request.duration.nanoseconds / 1e9)
        return op.Response(type=op.Response.DONE)

    def end(self) -> None:
        """Restore the original log level when this master stops leading."""
        self._verbosity.end()


def health_response() -> op.Response:
    """Build the GET_HEALTH response."""
    health = op.Response.GetHealth(healthy=True)
    return op.Response(type=op.Response.GET_HEALTH, get_health=health)


def flags_response(flags: Mapping[str, str]) -> op.Response:
    """Build the GET_FLAGS response."""
    found = [pb.Flag(name=name, value=value) for name, value in flags.items()]
    return op.Response(type=op.Response.GET_FLAGS, get_flags=op.Response.GetFlags(flags=found))


def version_response() -> op.Response:
    """Build the GET_VERSION response."""
    info = pb.VersionInfo(
        version=VERSION,
        protocol_version=rpc.PROTOCOL_VERSION,
        oldest_protocol_version=rpc.OLDEST_PROTOCOL_VERSION,
    )
    return op.Response(
        type=op.Response.GET_VERSION, get_version=op.Response.GetVersion(version_info=info)
    )
