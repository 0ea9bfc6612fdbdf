"""The numbers of a master that may or may not lead."""

from __future__ import annotations

from typing import Final, Protocol

from prometheus_client.metrics_core import CounterMetricFamily, GaugeMetricFamily, Metric

from master.api.metrics.exporter import PREFIX, families, registry_families
from master.api.runtime.shell import Shell
from master.registry.registrar import Registrar
from mesos_py.v1 import types_pb2 as pb

_HELP: Final = {
    "leading": "Whether this master is the leader",
    "epoch": "Epoch of the current leader term; 0 if not the leader",
    "elections": "Elections won by this process",
    "doubts": "Times this master's leadership became unconfirmed",
}


class Led(Protocol):
    """The election state that the metrics read."""

    elections: int
    doubts: int
    # The current term's registrar.
    registrar: Registrar | None

    @property
    def shell(self) -> Shell | None: ...

    @property
    def epoch(self) -> int: ...


class Numbers:
    """The metrics of a master process, whether or not it is the leader."""

    def __init__(self, led: Led) -> None:
        self._led = led

    def local(self) -> list[pb.Metric]:
        """Return the election metrics, which a standby reports for GET_METRICS."""
        found = {**self._gauges(), **self._counters()}
        return [pb.Metric(name=f"master/{name}", value=found[name]) for name in sorted(found)]

    def families(self) -> list[Metric]:
        """Collect the Prometheus metrics, including those of the current term."""
        found: list[Metric] = [
            GaugeMetricFamily(PREFIX + name, _HELP[name], value=value)
            for name, value in self._gauges().items()
        ]
        found.extend(
            CounterMetricFamily(PREFIX + name, _HELP[name], value=value)
            for name, value in self._counters().items()
        )
        shell = self._led.shell
        if shell is not None:
            found.extend(families(shell.core.cluster, shell.failures))
            held, help = (
                shell.certainty.held,
                "Actions delayed by an unconfirmed lease in this term",
            )
            found.append(CounterMetricFamily(f"{PREFIX}held", help, value=held))
        registrar = self._led.registrar
        if registrar is not None:
            found.extend(registry_families(registrar.figures, registrar.waiting))
        return found

    def _gauges(self) -> dict[str, float]:
        return {"leading": self._led.shell is not None, "epoch": self._led.epoch}

    def _counters(self) -> dict[str, float]:
        return {"elections": self._led.elections, "doubts": self._led.doubts}


__all__ = ["Led", "Numbers"]
