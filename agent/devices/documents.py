"""Read a JSON or YAML file with limits on its size and nesting depth."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

MAX_BYTES: Final = 1024 * 1024
MAX_DEPTH: Final = 32
MAX_VALUES: Final = 100_000


def load(path: Path) -> object:
    """Parse a file according to its suffix. Raises OSError or ValueError."""
    if path.suffix not in (".json", ".yaml"):
        raise ValueError("must end in .json or .yaml, as container runtimes read no other files")
    if not path.is_file():
        raise ValueError("is not a regular file")
    with path.open("rb") as file:
        data = file.read(MAX_BYTES + 1)
    if len(data) > MAX_BYTES:
        raise ValueError(f"is larger than {MAX_BYTES} bytes")
    if path.suffix != ".json":
        return _load_yaml(data)
    try:
        return json.loads(data)
    except (ValueError, RecursionError) as error:
        raise ValueError(f"is not valid JSON: {error}") from None


def _load_yaml(data: bytes) -> object:
    # Most agents have no devices, and need not pay for the import.
    import yaml

    loader: Any = type("Loader", (getattr(yaml, "CSafeLoader", yaml.SafeLoader),), {})
    # YAML 1.1 would read the partition name 1:0 as a number in base 60.
    loader.add_constructor(
        "tag:yaml.org,2002:int",
        lambda self, node: node.value if ":" in node.value else self.construct_yaml_int(node),
    )
    count = 0
    sizes: dict[str | None, int] = {}
    parents: list[tuple[str | None, int]] = []
    try:
        # Check the depth and size before loading. Deep nesting overflows the C loader's stack, and
        # YAML aliases can expand exponentially.
        for event in yaml.parse(data, loader):
            count += sizes.get(event.anchor, 1) if isinstance(event, yaml.AliasEvent) else 1
            if isinstance(event, yaml.CollectionStartEvent):
                parents.append((event.anchor, count))
            elif isinstance(event, yaml.CollectionEndEvent):
                anchor, start = parents.pop()
                sizes[anchor] = count - start
            if len(parents) > MAX_DEPTH or count > MAX_VALUES:
                raise ValueError(f"has more than {MAX_DEPTH} levels or {MAX_VALUES} values")
        return yaml.load(data, loader)
    # PyYAML raises built-in exceptions for a value that does not match its explicit tag.
    except (yaml.YAMLError, LookupError, AttributeError, TypeError) as error:
        raise ValueError(f"is not valid YAML: {' '.join(str(error).split())}") from None
