"""Scheduler options from Spark properties and the fair scheduler allocation file."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from frameworks.rdd import properties
from frameworks.rdd.core.options import Rules
from frameworks.rdd.driver import pools
from mesos_py.config.types import MAX_DURATION_S

# This many task failures within a minute exclude an executor for a minute.
EXCLUDE_FAILURES: Final = 5


def rules_of(conf: Mapping[str, str], *, max_failures: int | None = None) -> Rules:
    """Build scheduler options from `conf`. `max_failures` overrides it for `local[N, F]`.

    Raises InvalidValue for an invalid property or allocation file.
    """
    wait_s = properties.LOCALITY_WAIT_S.of(conf)
    fair = properties.SCHEDULER_MODE.of(conf) == "FAIR"
    exclude = properties.EXCLUDE.of(conf)
    dynamic = properties.DYNAMIC.of(conf)
    return Rules(
        max_failures=properties.MAX_FAILURES.of(conf) if max_failures is None else max_failures,
        stage_attempts=properties.STAGE_ATTEMPTS.of(conf),
        wait_executor_s=wait_s,
        wait_host_s=wait_s,
        fair=fair,
        pools=pools.read(properties.ALLOCATION_FILE.of(conf)) if fair else {},
        exclude_failures=EXCLUDE_FAILURES if exclude else 0,
        twins=properties.SPECULATION.of(conf),
        twin_multiplier=properties.SPECULATION_MULTIPLIER.of(conf),
        twin_quantile=properties.SPECULATION_QUANTILE.of(conf),
        idle_s=properties.IDLE_S.of(conf) if dynamic else MAX_DURATION_S,
        idle_keeping_s=properties.CACHED_IDLE_S.of(conf) if dynamic else MAX_DURATION_S,
        max_result_bytes=properties.MAX_RESULT_BYTES.of(conf),
    )


__all__ = ["rules_of"]
