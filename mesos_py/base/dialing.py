"""Blocking TCP connections to hosts that have several IP addresses."""

from __future__ import annotations

import socket
import time
from typing import Final

# How long to wait for one address at first, if the host has further addresses.
_NEXT_ADDRESS_S: Final = 0.25


def dial(host: str | bytes | None, port: int, timeout_s: float) -> socket.socket:
    """Connect to the first of a host's IP addresses that accepts. Raises OSError.

    An address that drops packets looks like a slow one, so the addresses take turns, and each turn
    of an address is four times as long as its previous turn.
    """
    end_s = time.monotonic() + timeout_s
    found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    turns = [(each[0], each[4], _NEXT_ADDRESS_S) for each in found]
    while (left_s := end_s - time.monotonic()) > 0:
        family, target, limit_s = turns.pop(0)
        try:
            opened = _connect(family, target, min(limit_s, left_s) if turns else left_s)
        except OSError as error:
            if not turns:
                raise
            if isinstance(error, TimeoutError):
                turns.append((family, target, 4 * limit_s))
        else:
            opened.settimeout(timeout_s)
            return opened
    raise TimeoutError("timed out")


def _connect(family: int, target: tuple[object, ...], timeout_s: float) -> socket.socket:
    opened = socket.socket(family)
    try:
        opened.settimeout(timeout_s)
        opened.connect(target)
    except BaseException:
        opened.close()
        raise
    return opened
