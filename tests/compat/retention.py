"""Helpers that compare what a release wrote or reported with what the current code does."""

import json
from pathlib import Path
from typing import Any

import msgspec
import pytest

from tests.compat.release import versions_since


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
