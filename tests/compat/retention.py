"""Helpers that compare what a release wrote or reported with what the current code does."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from master.registry.sqlite import SqliteStorage
from tests.compat.release import versions_since
from tests.kit.master.fake_tree import World
from tests.kit.master.on_fake_tree import OnFake


def since(version: str) -> pytest.MarkDecorator:
    """Limit a test to the fixtures of `version` and later releases."""
    return pytest.mark.parametrize("fixtures", versions_since(version), indirect=True)


def load(path: Path) -> Any:
    return json.loads(path.read_bytes())


def assert_retains(value: object, original: object) -> None:
    """Assert that `value`, encoded as JSON, has every field of `original`; it may have more."""
    current = json.loads(msgspec.json.encode(value, enc_hook=str))
    if isinstance(original, dict):
        # Readers consume the format version.
        original = {k: v for k, v in original.items() if (k, v) != ("format", 1)}
        assert original.keys() <= current.keys()
        for key in original:
            assert_retains(current[key], original[key])
    elif isinstance(original, list):
        for pair in zip(current, original, strict=True):
            assert_retains(*pair)
    else:
        assert current == original


async def read_registry(directory: Path, backend: str = "sqlite") -> dict[str, bytes]:
    """Open a stored registry, and assert that it has exactly the records that were written."""
    nodes = {
        path: (bytes.fromhex(data), 0)
        for path, data in load(directory / "zookeeper-nodes.json").items()
    }
    storage = SqliteStorage(directory) if backend == "sqlite" else OnFake(World([nodes]))
    try:
        records = (await storage.claim()).records
    finally:
        await storage.close()
    assert {k: data.hex() for k, data in records.items()} == load(
        directory / "registry-records.json"
    )
    return dict(records)
