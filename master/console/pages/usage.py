"""The usage report, with the rows of `mesos-py usage`."""

from __future__ import annotations

from datetime import tzinfo
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from master.console.paging import Json, Query
from master.console.wording import sentence
from master.history.queries import GROUPS
from mesos_py.cli import usage_report
from mesos_py.cli.usage_report import Given
from mesos_py.v1 import operator_pb2 as op


async def usage(query: Query) -> Json:
    """Compute a report. It is not cached, because the cache would keep refreshing it."""
    by, per = query.choice("by", GROUPS, "user"), query.choice("per", usage_report.PERIODS, "day")
    zone = _zone(query.text("zone"))
    asked = usage_report.query_of(
        by,
        Given("Since", query.text("since").strip() or usage_report.DEFAULT_SINCE),
        Given("Until", query.text("until").strip() or None),
        Given("Period", per),
        query.operator.now().wall_s,
        zone,
    )
    call = op.Call(type=op.Call.GET_USAGE_REPORT, get_usage_report=asked)
    report = (await query.operator.answer(call, query.view.caller)).get_usage_report
    has_gpus = any(row.gpu_hours or row.outside_gpu_hours for row in report.rows)
    return {
        "by": by,
        "per": per,
        "since": report.since,
        "until": report.until,
        "zone": str(zone or ""),
        "has_gpus": has_gpus or bool(query.cluster.ledger.cluster_total().get("gpus")),
        "gaps": list(map(sentence, dict.fromkeys(report.coverage.gaps))),
        "notes": list(map(sentence, dict.fromkeys(report.coverage.notes))),
        "rows": usage_report.rows_of(report, report.rows, by),
        "periods": [
            {
                "name": usage_report.period_name(period, per, zone),
                "rows": usage_report.rows_of(report, period.rows, by),
            }
            for period in report.periods
        ],
    }


def _zone(name: str) -> tzinfo | None:
    """Return the browser's time zone, or None for the master's own if it does not know that one."""
    try:
        return ZoneInfo(name)
    except ZoneInfoNotFoundError, ValueError, OSError:
        return None
