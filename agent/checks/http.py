"""HTTP probes, which check the status code of a GET request."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from dataclasses import replace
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


class _LeavesHost(Exception):
    """A redirect points at another host, whose answer would say nothing about the task."""


class _Redirects:
    """Stops a probe from following a redirect to another host, if the probe sets `agent_host`."""

    def __init__(self, probe: HttpProbe) -> None:
        self._agent_host = probe.agent_host.lower()
        # The status of the latest redirect.
        self.status = 0
        self.trace = aiohttp.TraceConfig()
        self.trace.on_request_redirect.append(self._on_redirect)

    async def _on_redirect(self, _session: object, _context: object, event: Any) -> None:
        self.status, headers = event.response.status, event.response.headers
        if not self._agent_host:
            return
        target = event.url.join(URL(headers.get("Location") or headers.get("URI") or ""))
        if target.host not in (event.url.host, self._agent_host, "127.0.0.1", "localhost"):
            event.response.close()
            raise _LeavesHost


async def run_probe(probe: HttpProbe, namespaces: Sequence[str], uid: int = 0) -> Outcome:
    """Send a GET request, without verifying TLS or reading the body."""

    def create_socket(address: Any) -> socket.socket:
        return open_socket(address[0], namespaces, uid)

    redirects = _Redirects(probe)
    connector = aiohttp.TCPConnector(ssl=False, force_close=True, socket_factory=create_socket)
    try:
        async with (
            aiohttp.ClientSession(
                connector=connector,
                headers=_HEADERS | ({"Host": probe.host_header} if probe.host_header else {}),
                trace_configs=[redirects.trace],
                cookie_jar=aiohttp.DummyCookieJar(),
                # The core enforces the timeout.
                timeout=aiohttp.ClientTimeout(total=None),
            ) as session,
            session.get(
                URL(probe.url, encoded=True),
                allow_redirects=probe.follow_redirects,
                max_redirects=_MAX_REDIRECTS,
                server_hostname=probe.host_header.partition(":")[0] or None,
            ) as answer,
        ):
            outcome = _outcome(probe, answer.status)
            if probe.agent_host and answer.history:
                path = shortened(answer.url.raw_path, 100)
                return replace(outcome, text=f"{outcome.text} after a redirect to {path}")
            return outcome
    except _LeavesHost:
        return _outcome(probe, redirects.status)
    except aiohttp.ClientConnectorError as error:
        refused = isinstance(error.os_error, ConnectionRefusedError) and not redirects.status
        return replace(_failed(probe, error_text(error.os_error)), refused=refused)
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
