"""Normalize the values in a job definition before the definition is parsed and stored.

    clean({"instances": "4", "timeout": "30min"})  # {"instances": 4, "timeout": "30m"}

Only normalized values are stored. A value that is already normalized, or that has no clear meaning,
is returned as it is, and `parse_job` then accepts or refuses it.
"""

from __future__ import annotations

import contextlib
import math
import re
from collections.abc import Callable, Mapping
from fractions import Fraction
from typing import Any, Final

from frameworks.jobs.core.spec import cron_spellings
from mesos_py.config import fields, types
from mesos_py.errors import InvalidValue

type _Rule = Callable[[object], object]

_NUMBER: Final = r"(?:[0-9]{1,15}(?:\.[0-9]{1,15})?|\.[0-9]{1,15})"
_CLOCK: Final = re.compile(r"(?:([0-9]{1,4})-)?([0-9]{1,6}):([0-5][0-9]):([0-5][0-9])")
_DURATION_PART: Final = re.compile(rf"({_NUMBER}) *([A-Za-z]+)[ ,]*")
_UNITS: Final = {
    word: unit
    for unit, words in {
        "ms": "msec millisecond",
        "s": "sec second",
        "m": "min minute",
        "h": "hr hour",
        "d": "day",
        "w": "wk week",
    }.items()
    for word in (unit, *words.split(), *(f"{each}s" for each in words.split()))
}
_PERCENT: Final = re.compile(rf" *({_NUMBER}) *% *")


class TypedFloat(float):
    """A number that remembers its text, so that `VERSION = 1.10` does not become "1.1"."""

    def __init__(self, text: str) -> None:
        self.text = text


# --- Values --------------------------------------------------------------------------------------


_number: Final = fields.unquote_number
_boolean: Final = fields.unquote_boolean


def _cpus(value: object) -> object:
    if isinstance(value, str) and re.fullmatch("[0-9]{1,15}m", value.strip()):
        return int(value.strip()[:-1]) / 1000
    return _number(value)


def _text(value: object) -> object:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, TypedFloat):
        return value.text
    return str(value) if isinstance(value, int) else value


def _parameters(value: object) -> object:
    values = value if isinstance(value, list) else [value]
    return [repr(each) if type(each) is float else _text(each) for each in values]


def _pattern(value: object) -> object:
    if isinstance(value, float):
        # Use the shortest form, such as "2" for 2.0, to match how agent attributes are formatted.
        return f"{value:.15g}"
    return _text(value) if isinstance(value, bool) else value


def _lower(value: object) -> object:
    return value.strip().lower() if isinstance(value, str) else value


def _network(value: object) -> object:
    # Other values name a Docker network, where case matters.
    return _lower(value) if _lower(value) in ("host", "bridge", "none") else value


def _protocol(value: object) -> object:
    if isinstance(value, str) and set(re.split("[,/+ ]+", value.lower())) == {"tcp", "udp"}:
        return "tcp,udp"
    return _lower(value)


def _duration(value: object) -> object:
    if not isinstance(value, str):
        return value
    with contextlib.suppress(ValueError):
        types.parse_duration(value)
        return value
    text = value.strip()
    if clock := _CLOCK.fullmatch(text):
        parts = [(int(n), unit) for n, unit in zip(clock.groups("0"), "dhms", strict=True)]
        return "".join(f"{amount}{unit}" for amount, unit in parts if amount) or "0s"
    words = _DURATION_PART.findall(text)
    # "1M" could mean a minute or a month.
    is_known = all(unit != "M" and unit.lower() in _UNITS for _, unit in words)
    if not words or not is_known or _DURATION_PART.sub("", text):
        return value
    return "".join(f"{'0' * n.startswith('.')}{n}{_UNITS[unit.lower()]}" for n, unit in words)


def _notice(value: object) -> object:
    if isinstance(value, str) and "@" in value:
        signal, _, before = value.partition("@")
        return f"{signal.strip()}@{_duration(before.strip())}"
    return _duration(value)


def _time(value: object) -> object:
    # Convert only YYYY/MM/DD, because other orders are ambiguous.
    pattern = r"^([0-9]{4})/([0-9]{2})/([0-9]{2})"
    return re.sub(pattern, r"\1-\2-\3", value.strip()) if isinstance(value, str) else value


def _duration_or_never(value: object) -> object:
    return "never" if _lower(value) == "never" else _duration(value)


# --- Tables and lists ----------------------------------------------------------------------------


def _table(rules: Mapping[str, _Rule]) -> _Rule:
    """Return a converter for a table, which applies the function in `rules` for each key."""

    def convert(value: object) -> object:
        if not isinstance(value, dict):
            return value
        return {key: rules[key](each) if key in rules else each for key, each in value.items()}

    return convert


def _entries(rule: _Rule, *, dotted: bool = True) -> _Rule:
    """Return a converter that applies `rule` to every value of a table with arbitrary keys.

    With `dotted`, keys may contain dots.
    """

    def convert(value: object) -> object:
        if not isinstance(value, dict):
            return value
        pairs = _flattened(value) if dotted else list(value.items())
        # If flattening gives duplicate keys, return the table unchanged instead of losing a value.
        return {key: rule(each) for key, each in pairs} if len(dict(pairs)) == len(pairs) else value

    return convert


def _flattened(table: dict[str, Any]) -> list[tuple[str, object]]:
    """Flatten nested tables to dotted keys, because TOML nests an unquoted `traefik.enable`."""
    pairs: list[tuple[str, object]] = []
    for key, value in table.items():
        if isinstance(value, dict) and value:
            pairs += [(f"{key}.{inner}", each) for inner, each in _flattened(value)]
        else:
            pairs.append((key, value))
    return pairs


def _unlimited(value: object) -> object:
    """Convert the Docker and systemd spellings of an unlimited rlimit to "unlimited"."""
    return "unlimited" if _lower(value) in (-1, "-1:-1", "infinity", "unlimited") else value


def _each(rule: _Rule) -> _Rule:
    return lambda value: list(map(rule, value)) if isinstance(value, list) else value


def _listed(rule: _Rule = lambda value: value) -> _Rule:
    """Return a converter for a list, which also accepts a single entry without brackets."""
    return lambda value: _each(rule)([value] if isinstance(value, str | dict) and value else value)


def _all(rule: _Rule, keys: str) -> dict[str, _Rule]:
    return dict.fromkeys(keys.split(), rule)


_GANG: Final = _table(
    {"per_agent": _number} | _all(_boolean, "torch until_leader_exits independent")
)
_SCHEDULE: Final = _table(
    {"cron": cron_spellings.cron, "timezone": cron_spellings.time_zone, "overlap": _lower}
    | _all(_duration, "every late")
    | {"count": _number, "start": _time}
)
_PORT: Final = _table(
    _all(_number, "host container service") | {"protocol": _protocol, "labels": _entries(_text)}
)
_PROCESS: Final = {"command": _each(_text), "env": _entries(_text, dotted=False)}
_JOB: Final = _table(
    {
        **_all(_lower, "type containerizer compat_env kill_mode"),
        **_all(_number, "instances gpus parallel retries max_failures priority"),
        **_all(_boolean, "paused preemptible pausable wait_for_dependents expand_variables rerun"),
        **_all(_boolean, "interactive terminal notify project venv pipe"),
        **_all(_duration, "kill_grace drain timeout delete_after retry_delay"),
        **_all(_listed(), "mounts secret_env outputs"),
        **_all(_entries(_pattern), "require avoid"),
        **_all(_entries(_number), "max_per resources"),
        "cpus": _cpus,
        "timeout_notice": _notice,
        **_PROCESS,
        **_all(_listed(_table(_PROCESS)), "templates sidecars"),
        "setup": _listed(_table(_PROCESS | {"timeout": _duration})),
        "files": _listed(_table({"exclude": _listed()})),
        "labels": _entries(_text),
        "grid": _entries(_parameters),
        "rlimits": _entries(lambda limit: _unlimited(_number(limit))),
        "secret_files": _entries(lambda path: path),
        "network": _network,
        "replace_after": _duration_or_never,
        "uris": _listed(_table(_all(_boolean, "extract executable cache"))),
        "docker": _table(_all(_boolean, "force_pull privileged") | {"parameters": _listed()}),
        "ports": lambda value: _listed(_PORT)(_number(value)),
        "health": _table(
            _all(_duration, "delay interval timeout grace")
            | {"follow_redirects": _boolean, "restart_after": _duration_or_never}
            | {"failures": _number, "tcp": _boolean, "scheme": _lower, "command": _each(_text)}
        ),
        "update": _table(
            _all(_number, "surge unavailable canary failures")
            | _all(_duration, "stable_for deadline")
            | {"promote": _lower, "rollback": _boolean}
        ),
        "backoff": _table(_all(_duration, "delay max_delay") | {"factor": _number}),
        "gang": lambda value: _GANG(_boolean(value)),
        "schedule": lambda value: _SCHEDULE({"cron": value} if isinstance(value, str) else value),
    }
)


def clean(document: object) -> tuple[Any, list[str]]:
    """Return a normalized job definition, and warnings about percentages that became counts.

    Raises InvalidValue for a percentage that cannot be converted.
    """
    job = _JOB(document)
    if isinstance(job, dict) and isinstance(job.get("update"), dict):
        return job, _resolve_percentages(job, job["update"])
    return job, []


def _resolve_percentages(job: dict[str, Any], update: dict[str, Any]) -> list[str]:
    """Replace percentages of `instances` with counts, which are rounded as in Kubernetes."""
    warnings: list[str] = []
    instances = job.get("instances", 1)
    if not isinstance(instances, int | float) or not 0 <= instances < 2**31:
        return warnings
    for key in ("surge", "canary", "unavailable"):
        given = update.get(key)
        if not isinstance(given, str) or not (found := _PERCENT.fullmatch(given)):
            continue
        if job.get("type") == "system":
            reason = "must be a count, because a system job has no fixed number of instances"
            raise InvalidValue(f"update.{key}", given, reason)
        if (share := Fraction(found[1]) / 100) > 1:
            raise InvalidValue(f"update.{key}", given, "must be at most 100%")
        exact = share * max(1, int(instances))
        # If `surge` is 0, an update needs one unavailable instance to make progress.
        rounds_up = key != "unavailable" or (exact < 1 and not _has_surge(job, update))
        update[key] = math.ceil(exact) if rounds_up else math.floor(exact)
        warnings.append(
            f"update.{key}: {given!r} is stored as {update[key]}, which `job scale` does not change"
        )
    return warnings


def _has_surge(job: dict[str, Any], update: dict[str, Any]) -> bool:
    ports = job["ports"] if isinstance(job.get("ports"), list) else []
    has_fixed_port = any(isinstance(port, dict) and port.get("host") for port in ports)
    in_place = job.get("max_per") or job.get("volume") or has_fixed_port
    return bool(update.get("surge", not in_place))
