"""The protocol version of a warden left by an earlier agent."""

from __future__ import annotations

import socket

import pytest

from agent.containers.warden import protocol
from agent.containers.warden.client import Attached


@pytest.mark.parametrize(("version", "can"), [(1, False), (protocol.VERSION, True)])
def test_nested_container_support_depends_on_the_version_that_the_warden_reports(version, can):
    messages = [["have", "c1", 7], ["ended", "c2", 0], ["ready", version], ["started", "c3", 8]]
    with socket.socket(socket.AF_UNIX) as link:
        found = Attached(link, 1, messages, protocol.Unpacker()).version
    assert found == version
    assert (found >= protocol.NESTED_SINCE) is can
