"""HTTP client for standalone trackers. `tracker.wire` defines the API."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final, NamedTuple, TypeVar
from urllib.parse import quote, urlencode, urlsplit

import msgspec

from frameworks.mapreduce.client.base import Client
from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.model import codec
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker import wire
from mesos_py.errors import InvalidValue, MesosPyError, Unavailable, shortened
from mesos_py.http import blocking
from mesos_py.security.identity import Identity

T = TypeVar("T", bound=msgspec.Struct)

REQUEST_TIMEOUT_S: Final = 30.0
_PAGE: Final = 1000
_ENDED: Final = 1000


class _Endpoint(NamedTuple):
    """A tracker's host and port, and the credentials to use with it."""

    host: str
    identity: Identity


class RemoteClient(Client):
    """A client for one tracker URL, or a comma-separated list of active and standby trackers."""

    def __init__(self, urls: str, identity: Identity | None = None) -> None:
        identity = identity or Identity.from_environment(
            master=None if "https://" in urls else urls
        )
        self._hosts = [_endpoint_of(each, identity) for each in urls.split(",") if each.strip()]
        if not self._hosts:
            raise InvalidValue("tracker", urls, "must be a URL such as http://host:port")
        self._state: str | None = None

    def staging(self, job_id: str) -> str:
        if self._state is None:
            # Active and standby trackers share one state directory.
            self._state = self._call("GET", "/v1/tracker", wire.TrackerInfo).state
        return f"{self._state.rstrip('/')}/jobs/{job_id}"

    def submit(self, spec: JobSpec) -> None:
        self._call("POST", "/v1/jobs", wire.Accepted, codec.encode(spec))

    def view(self, job_id: str) -> JobView:
        return self._call("GET", f"/v1/jobs/{quote(job_id, safe='')}", wire.VersionedJob).view

    def views(self) -> list[JobView]:
        return list(self._call("GET", f"/v1/jobs?ended={_ENDED}", wire.Jobs).jobs)

    def tasks(self, job_id: str) -> Sequence[TaskView]:
        found: list[TaskView] = []
        while True:
            query = urlencode({"since": len(found), "limit": _PAGE})
            path = f"/v1/jobs/{quote(job_id, safe='')}/tasks?{query}"
            page = self._call("GET", path, wire.Tasks)
            found += page.tasks
            if not page.more or not page.tasks:
                return found

    def kill(self, job_id: str, why: str) -> None:
        path = f"/v1/jobs/{quote(job_id, safe='')}/kill"
        self._request_any("POST", path, codec.encode(wire.Kill(why)))

    def close(self) -> None:
        """Do nothing, because connections last for only one request."""

    # --- HTTP ------------------------------------------------------------------------------------

    def _call(self, method: str, path: str, kind: type[T], body: bytes = b"") -> T:
        host, data = self._request_any(method, path, body)
        return codec.decode(kind, data, f"response from the tracker at {host}")

    def _request_any(self, method: str, path: str, body: bytes = b"") -> tuple[str, bytes]:
        """Try each tracker in turn, and prefer the one that responds for later requests."""
        last: Unavailable | None = None
        for endpoint in list(self._hosts):
            try:
                data = _request(endpoint, method, path, body)
            except Unavailable as error:
                last = error
                continue
            self._hosts.remove(endpoint)
            self._hosts.insert(0, endpoint)
            return endpoint.host, data
        raise last or Unavailable("no tracker responded")


def _endpoint_of(url: str, identity: Identity) -> _Endpoint:
    text = url.strip()
    try:
        parts = urlsplit(text if "//" in text else f"//{text}")
        valid = parts.scheme in ("", "http", "https") and parts.hostname and parts.port is not None
    except ValueError:
        valid = False
    if not valid:
        raise InvalidValue("tracker", url, "must be a URL such as http://host:port")
    if parts.scheme == "https":
        identity = identity.with_tls()
    elif parts.scheme == "http" and identity.uses_tls:
        # The login for a TLS cluster must not travel in plain text.
        identity = Identity()
    return _Endpoint(parts.netloc, identity)


def _request(endpoint: _Endpoint, method: str, path: str, body: bytes) -> bytes:
    """Send a request and return the response body. Raises Unavailable or the tracker's error."""
    host, identity = endpoint
    connection = blocking.connection_to(host, REQUEST_TIMEOUT_S, identity.ssl_context())
    try:
        status, data, _ = blocking.request(connection, method, path, body, identity.headers())
    except blocking.FAILURES as error:
        reason = blocking.describe(error)
        raise Unavailable(f"cannot reach the tracker at {host}: {reason}") from error
    if status >= 400:
        raise _error(host, status, data)
    return data


def _error(host: str, status: int, data: bytes) -> MesosPyError:
    try:
        return wire.to_exception(msgspec.json.decode(data, type=wire.Error))
    except msgspec.MsgspecError:
        text = f"the tracker at {host} returned HTTP {status}"
        if status == 400 and data.isascii():
            # A TLS port answers plain HTTP with an explanation.
            text += f": {shortened(data.decode().strip())}"
        return Unavailable(text) if status >= 500 else MesosPyError(text)
