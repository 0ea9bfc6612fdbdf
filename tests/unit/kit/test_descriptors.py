import contextlib
import os

import pytest

from tests.kit.descriptors import no_descriptor_leak


def test_descriptor_leak_is_reported_even_if_another_file_was_closed(tmp_path):
    with contextlib.ExitStack() as files:
        earlier = files.enter_context((tmp_path / "earlier").open("w"))

        def leak():
            earlier.close()
            files.enter_context((tmp_path / "forgotten").open("w"))

        with pytest.raises(AssertionError, match="forgotten"):
            with no_descriptor_leak(os.getpid(), limit_s=0):
                leak()


def test_file_that_is_closed_later_is_not_a_descriptor_leak(tmp_path, monkeypatch):
    with no_descriptor_leak(os.getpid()):
        file = (tmp_path / "transient").open("w")
        monkeypatch.setattr("time.sleep", lambda _: file.close())
    assert file.closed
