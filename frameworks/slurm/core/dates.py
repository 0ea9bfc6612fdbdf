"""Parse and format Slurm's timestamps, in the local time zone."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta

from frameworks.slurm.core.errors import invalid

_UNITS = {"seconds": 1, "minutes": 60, "hours": 3600, "days": 86400, "weeks": 604800}
_HOURS_FROM_MIDNIGHT = {"today": 0, "midnight": 0, "noon": 12, "tomorrow": 24}


def _local(unix_s: float) -> datetime:
    return datetime.fromtimestamp(unix_s, UTC).astimezone().replace(tzinfo=None)


def date_text(unix_s: float | None, missing: str = "Unknown") -> str:
    """Format a Unix time as `YYYY-MM-DDTHH:MM:SS`, or return `missing` for None."""
    return missing if unix_s is None else _local(unix_s).isoformat(timespec="seconds")


def parse_begin(option: str, text: str, now_s: float) -> float:
    """Return the Unix time for a value of `--begin`. A time of day is its next occurrence."""
    named = {"midnight": "0:00", "noon": "12:00", "fika": "15:00", "teatime": "16:00"}
    clock = named.get(text.lower(), text.lower())
    if not (match := re.fullmatch(r"([0-9]{1,2})((?::[0-9]{2}){1,2}) ?([ap]m)?", clock)):
        return parse_date(option, text, now_s)
    hour = int(match[1]) % 12 + 12 * (match[3] == "pm") if match[3] else int(match[1])
    start_s = parse_date(option, f"{hour:02}{match[2]}", now_s)
    return start_s if start_s >= now_s else (_local(start_s) + timedelta(days=1)).timestamp()


def parse_date(option: str, text: str, now_s: float) -> float:
    """Return the Unix time for a value of `--starttime` or `--endtime`."""
    word, today = text.lower(), _local(now_s).replace(hour=0, minute=0, second=0, microsecond=0)
    if word in _HOURS_FROM_MIDNIGHT:
        return (today + timedelta(hours=_HOURS_FROM_MIDNIGHT[word])).timestamp()
    if match := re.fullmatch(r"now(?:([+-][0-9]{1,9})([a-z]*))?", word):
        for unit, seconds in _UNITS.items():
            if unit.startswith(match[2] or ""):
                return max(0.0, now_s + int(match[1] or 0) * seconds)
    iso = text
    if re.fullmatch(r"\d\d:\d\d(:\d\d)?", text):
        iso = f"{today.date()}T{text}"
    elif match := re.fullmatch(r"(\d\d)[/.]?(\d\d)(?:[/.]?(\d\d))?(?:-(\d\d:[\d:]+))?", text):
        year = f"20{match[3]}" if match[3] else today.year
        iso = f"{year}-{match[1]}-{match[2]}T{match[4] or '00:00'}"
    try:
        return max(0.0, datetime.fromisoformat(iso).timestamp())
    except ValueError, OverflowError:
        forms = "YYYY-MM-DD[THH:MM[:SS]], MM/DD[/YY], HH:MM[:SS], today or now[-2days]"
        raise invalid(option, text, f"must be {forms}") from None
