"""Fixtures shared by the system tests."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.kit.networks import Machine, machine


@pytest.fixture
def here(lacking) -> Iterator[Machine]:
    """Provide a private simulated host built from network namespaces."""
    with ExitStack() as stack:
        try:
            made = stack.enter_context(machine())
        except PermissionError:
            lacking("network namespaces")
        yield made
