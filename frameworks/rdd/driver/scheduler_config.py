"""Scheduler options from Spark properties and the fair scheduler allocation file."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

from frameworks.rdd import properties
from frameworks.rdd.core.options import Pool, SchedulerOptions
from mesos_py.config.types import MAX_DURATION_S
from mesos_py.errors import InvalidValue

# This many task failures within a minute exclude an executor for a minute.
EXCLUDE_FAILURES: Final = 5


_MODES: Final = {"FIFO": False, "FAIR": True}
# A larger allocation file is almost certainly the wrong file.
_MAX_BYTES: Final = 1 << 20


def scheduler_options(
    conf: Mapping[str, str], *, max_failures: int | None = None
) -> SchedulerOptions:
    """Build scheduler options from `conf`. `max_failures` overrides it for `local[N, F]`.

    Raises InvalidValue for an invalid property or allocation file.
    """
    wait_s = properties.LOCALITY_WAIT_S.of(conf)
    fair = properties.SCHEDULER_MODE.of(conf) == "FAIR"
    exclude = properties.EXCLUDE.of(conf)
    dynamic = properties.DYNAMIC.of(conf)
    return SchedulerOptions(
        max_failures=properties.MAX_FAILURES.of(conf) if max_failures is None else max_failures,
        stage_attempts=properties.STAGE_ATTEMPTS.of(conf),
        wait_executor_s=wait_s,
        wait_host_s=wait_s,
        fair=fair,
        pools=read_pools(properties.ALLOCATION_FILE.of(conf)) if fair else {},
        exclude_failures=EXCLUDE_FAILURES if exclude else 0,
        speculation=properties.SPECULATION.of(conf),
        speculation_multiplier=properties.SPECULATION_MULTIPLIER.of(conf),
        speculation_quantile=properties.SPECULATION_QUANTILE.of(conf),
        idle_s=properties.IDLE_S.of(conf) if dynamic else MAX_DURATION_S,
        cached_idle_s=properties.CACHED_IDLE_S.of(conf) if dynamic else MAX_DURATION_S,
        max_result_bytes=properties.MAX_RESULT_BYTES.of(conf),
    )


def read_pools(path: str) -> dict[str, Pool]:
    """Read pools by name from a Spark fair scheduler allocation file; "" means no pools.

    Raises InvalidValue for any error. Spark only logs these and uses defaults, which hides wrong
    shares.
    """
    if not path:
        return {}
    try:
        with Path(path.removeprefix("file://")).open("rb") as file:
            text = file.read(_MAX_BYTES + 1)
    except (OSError, ValueError) as error:
        raise InvalidValue(
            properties.ALLOCATION_FILE.name, path, f"cannot be read: {error}"
        ) from error
    if len(text) > _MAX_BYTES:
        raise InvalidValue(properties.ALLOCATION_FILE.name, path, f"exceeds {_MAX_BYTES} bytes")
    try:
        root = ElementTree.fromstring(text)
    except (ElementTree.ParseError, LookupError, ValueError) as error:
        raise InvalidValue(
            properties.ALLOCATION_FILE.name, path, f"is not valid XML: {error}"
        ) from error
    result: dict[str, Pool] = {}
    for element in root.iter("pool"):
        name = element.get("name", "")
        where = f"{path}: pool {name!r}"
        if not name or name in result:
            raise InvalidValue(where, name, "is defined twice" if name else "has no name")
        result[name] = _parse_pool(element, where)
    return result


def _parse_pool(element: ElementTree.Element, where: str) -> Pool:
    given = {child.tag: (child.text or "").strip() for child in element}
    mode = given.get("schedulingMode", "FIFO").upper()
    if mode not in _MODES:
        raise InvalidValue(f"{where}: schedulingMode", mode, "is neither FIFO nor FAIR")
    weight = _parse_int(given.get("weight", "1"), f"{where}: weight", 1)
    min_share = _parse_int(given.get("minShare", "0"), f"{where}: minShare", 0)
    return Pool(weight=weight, min_share=min_share, fair=_MODES[mode])


def _parse_int(text: str, where: str, minimum: int) -> int:
    if not (text.isascii() and text.isdecimal()) or len(text) > 9 or int(text) < minimum:
        raise InvalidValue(where, text, f"must be an integer of at least {minimum}")
    return int(text)
