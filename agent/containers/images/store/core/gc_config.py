"""Garbage collection settings, in the JSON form of Mesos's ImageGcConfig."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import Any, Final

from agent.containers.images.store.core.references import parse_reference
from mesos_py.errors import InvalidValue, shown

_HEADROOM: Final = "image_disk_headroom"
_INTERVAL: Final = "image_disk_watch_interval"
_EXCLUDED: Final = "excluded_images"


@dataclass(frozen=True)
class GcConfig:
    """The fraction of the disk to keep free, how often to check it, and the images to keep."""

    headroom: float = 0.1
    interval_s: float = 60.0
    excluded: tuple[str, ...] = ()

    def to_json(self) -> str:
        images = [{"type": "DOCKER", "docker": {"name": name}} for name in self.excluded]
        interval = {"nanoseconds": round(self.interval_s * 1e9)}
        return json.dumps({_HEADROOM: self.headroom, _INTERVAL: interval, _EXCLUDED: images})


def parse_gc_config(content: object) -> GcConfig:
    """Validate decoded JSON. Absent and null fields keep their defaults. Raises ValueError."""
    if not isinstance(content, dict):
        raise ValueError("must be a JSON object")
    fields = json.loads(GcConfig().to_json())
    for key, value in content.items():
        if key not in fields:
            raise ValueError(f"unknown field {shown(key)}; the fields are {', '.join(fields)}")
        if value is not None:
            fields[key] = value
    interval, images = fields[_INTERVAL], fields[_EXCLUDED]
    if not isinstance(interval, dict) or set(interval) != {"nanoseconds"}:
        raise ValueError(f'{_INTERVAL}: {shown(interval)}: must be {{"nanoseconds": NUMBER}}')
    if not isinstance(images, list):
        raise ValueError(f"{_EXCLUDED}: {shown(images)}: must be an array")
    return GcConfig(
        _number(_HEADROOM, fields[_HEADROOM], 0, 1),
        round(_number(f"{_INTERVAL}.nanoseconds", interval["nanoseconds"], 1e7, 1e18)) / 1e9,
        tuple(_image_name(each) for each in images),
    )


def _number(field: str, value: object, low: float, high: float) -> float:
    try:
        # Protobuf's JSON may have numbers as strings.
        if low <= (number := float(str(value))) <= high:
            return number
    except ValueError:
        pass
    raise ValueError(f"{field}: {shown(value)}: must be a number from {low:g} to {high:g}")


def _image_name(image: Any) -> str:
    match image:
        case {"docker": {"name": str(name)}} if image.get("type", "DOCKER") == "DOCKER":
            try:
                parse_reference(name)
            except InvalidValue as error:
                raise ValueError(f"{_EXCLUDED}: {shown(name)}: {error.reason}") from None
            return name
    expected = '{"type": "DOCKER", "docker": {"name": NAME}}'
    raise ValueError(f"{_EXCLUDED}: {shown(image)}: must be {expected}")
