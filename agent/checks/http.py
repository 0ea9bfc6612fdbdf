"""HTTP probes, which check the status code of a GET request."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import Any, Final

import aiohttp
from yarl import URL

from agent.checks.dial import open_socket
from agent.checks.tcp import error_text
from agent.core.state.check_state import Outcome
from mesos_py.errors import shortened
from mesos_py.model.check_specs import HttpProbe
from mesos_py.version import VERSION

_MAX_REDIRECTS: Final = 10
_HEADERS: Final = {"User-Agent": f"mesos-py/{VERSION} (health check)"}


async def run_probe(probe: HttpProbe, namespaces: Sequence[str]) -> Outcome:
    """Send a GET request and follow redirects, without verifying TLS or reading the body."""

    def create_socket(address: Any) -> socket.socket:
        return open_socket(address[0], namespaces)

    connector = aiohttp.TCPConnector(ssl=False, force_close=True, socket_factory=create_socket)
    try:
        async with (
            aiohttp.ClientSession(
                connector=connector,
                headers=_HEADERS,
                cookie_jar=aiohttp.DummyCookieJar(),
                # The core enforces the timeout.
                timeout=aiohttp.ClientTimeout(total=None),
            ) as session,
            session.get(URL(probe.url, encoded=True), max_redirects=_MAX_REDIRECTS) as answer,
        ):
            return _outcome(probe, answer.status)
    except aiohttp.ClientConnectorError as error:
        return _failed(probe, error_text(error.os_error))
    except aiohttp.TooManyRedirects:
        return _failed(probe, f"more than {_MAX_REDIRECTS} redirects")
    except (aiohttp.ClientError, OSError, ValueError) as error:
        return _failed(probe, shortened(error, 200) or type(error).__name__)


def _outcome(probe: HttpProbe, status: int) -> Outcome:
    return Outcome(200 <= status < 400, status, f"GET {_short_url(probe)} returned {status}")


def _failed(probe: HttpProbe, reason: str) -> Outcome:
    return Outcome(False, None, f"GET {_short_url(probe)}: {reason}")


def _short_url(probe: HttpProbe) -> str:
    return shortened(probe.url, 100)
