"""Running namespace work in a dedicated thread."""

import os
import threading

import pytest

from agent.isolation.network.namespaces import in_thread, own, path_of


def test_namespace_thread_returns_the_functions_result():
    assert in_thread(lambda: threading.current_thread().name) == "network-namespace"


def test_namespace_thread_propagates_exceptions():
    with pytest.raises(ValueError, match="invalid literal"):
        in_thread(lambda: int("x"))


def test_open_namespace_descriptor_can_be_opened_by_its_path():

    held = own()
    try:
        with open(path_of(held)) as found:  # noqa: PTH123
            assert os.fstat(found.fileno()).st_ino == os.fstat(held).st_ino
    finally:
        os.close(held)
