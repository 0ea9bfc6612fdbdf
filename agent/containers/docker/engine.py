"""Async client for the Docker Engine API.

Short calls use the Docker SDK in a thread pool. Streams (events, logs and pulls) use aiohttp and
need no threads. A failed call raises `EngineRejected` if dockerd returned an error, or
`EngineUnreachable` if it did not respond, in which case the request may still take effect.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import json
import os
import threading
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final, TypeVar
from urllib.parse import quote

import aiohttp
import docker
import requests
from docker import auth as docker_auth
from docker import errors as docker_errors
from docker import types as docker_types
from docker.utils import parse_repository_tag

from agent.containers.docker.exit_status import ContainerState, parse_state
from agent.containers.docker.request import CreateRequest, MountPoint
from agent.containers.docker.settings import (
    LABEL_CONTAINER,
    LABELS,
    Dockerd,
    DockerSettings,
    UnsupportedDocker,
    api_at_least,
    negotiate,
)
from agent.containers.docker.transport import abort_requests, new_client
from mesos_py.errors import Unavailable, shortened

T = TypeVar("T")

THREADS: Final = 8
# Size of the header (stream type and length) of each output frame.
FRAME_HEADER: Final = 8
# Sanity limit on the length of a JSON line.
_MAX_LINE: Final = 1 << 20


class EngineError(Exception):
    """Base class for failed Docker Engine calls."""


class EngineUnreachable(EngineError):
    """dockerd is down or did not respond in time."""


class EngineRejected(EngineError):
    """dockerd or the SDK rejected the call. `status` is the HTTP status code."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(shortened(text.strip()))
        self.status = status

    @property
    def not_found(self) -> bool:
        """Whether the requested object does not exist (HTTP 404)."""
        return self.status == 404

    @property
    def conflict(self) -> bool:
        return self.status == 409


class Engine:
    """A client for dockerd's Unix socket. Must be used from one event loop."""

    def __init__(self, settings: DockerSettings) -> None:
        self._settings = settings
        self._threads = ThreadPoolExecutor(THREADS, thread_name_prefix="docker")
        self._thread_local = threading.local()
        # Every thread's client, so that `close` can reach them.
        self._clients: list[docker.APIClient] = []
        self._session: aiohttp.ClientSession | None = None
        self.dockerd = Dockerd()

    async def connect(self) -> None:
        """Negotiate the API version. Raise Unavailable if dockerd is unreachable or unsupported."""
        try:
            version, info = await self._in_thread(self._describe)
        except (EngineError, UnsupportedDocker) as error:
            where = str(self._settings.socket)
            silent = "dockerd is not responding: " if isinstance(error, EngineUnreachable) else ""
            raise Unavailable(
                f"docker-socket: {where!r}: {silent}{error}", field="docker-socket", value=where
            ) from None
        self.dockerd = Dockerd(
            version=str(version.get("Version", "")),
            api_version=negotiate(version),
            cgroup_driver=str(info.get("CgroupDriver", "")),
            has_init=bool(info.get("InitBinary")),
            cdi_spec_dirs=tuple(map(os.path.realpath, info.get("CDISpecDirs") or ())),
            has_selinux="name=selinux" in (info.get("SecurityOptions") or ()),
        )
        self._session = aiohttp.ClientSession(
            connector=aiohttp.UnixConnector(str(self._settings.socket), limit=0),
            timeout=aiohttp.ClientTimeout(total=None, sock_connect=self._settings.timeout_s),
        )

    async def ping(self) -> None:
        """Raise EngineError unless dockerd responds. Does not queue behind other calls."""
        if self._session is None:
            raise EngineUnreachable("not connected yet")
        async with self._stream("GET", "/_ping", {}) as response:
            await response.read()

    async def close(self) -> None:
        if self._session is not None:
            await self._session.close()
        self._threads.shutdown(wait=False, cancel_futures=True)
        for client in self._clients:
            abort_requests(client)
            client.close()

    # ---- Containers ----------------------------------------------------------------

    async def create(self, request: CreateRequest) -> str:
        """Create a container and return its Docker id."""

        def create(client: docker.APIClient) -> Any:
            return client.create_container(
                request.image,
                name=request.name,
                host_config=_host_config(client, request),
                use_config_proxy=False,
                **_container_config(request, self.dockerd.api_version),
            )

        return str((await self._call(create))["Id"])

    async def start(self, docker_id: str) -> None:
        await self._call(lambda client: client.start(docker_id))

    async def resize(self, docker_id: str, rows: int, columns: int) -> None:
        await self._call(lambda client: client.resize(docker_id, rows, columns))

    async def inspect(self, name: str) -> ContainerState | None:
        """Inspect a container by Docker id or name. Return None if it does not exist."""
        try:
            return parse_state(await self._call(lambda client: client.inspect_container(name)))
        except EngineRejected as error:
            if error.not_found:
                return None
            raise

    async def kill(self, docker_id: str, number: int) -> None:
        await self._call(lambda client: client.kill(docker_id, number))

    async def remove(self, docker_id: str) -> None:
        """Force-remove a container and its anonymous volumes."""
        await self._call(lambda client: client.remove_container(docker_id, v=True, force=True))

    async def update(self, docker_id: str, arguments: Mapping[str, Any]) -> None:
        await self._call(lambda client: client.update_container(docker_id, **arguments))

    async def stats(self, docker_id: str) -> Mapping[str, Any]:
        found: Mapping[str, Any] = await self._call(
            lambda client: client.stats(docker_id, stream=False, one_shot=True)
        )
        return found

    async def create_exec(
        self, docker_id: str, argv: list[str], environment: Mapping[str, str]
    ) -> str:
        made = await self._call(
            lambda client: client.exec_create(docker_id, argv, environment=dict(environment))
        )
        return str(made["Id"])

    async def inspect_exec(self, exec_id: str) -> tuple[int | None, int]:
        """Return an exec's exit code (None while running) and pid (0 if it has none)."""
        found = await self._call(lambda client: client.exec_inspect(exec_id))
        code = found.get("ExitCode")
        return None if found.get("Running") or code is None else int(code), int(
            found.get("Pid") or 0
        )

    async def find_by_labels(self, **criteria: str) -> list[tuple[str, str]]:
        """Return (Docker id, container id) for containers with the given `mesos_py.*` labels."""
        labels = {f"{LABELS}{name}": value for name, value in criteria.items()}
        filters = {"label": [f"{name}={value}" for name, value in labels.items()]}
        rows = await self._call(lambda client: client.containers(all=True, filters=filters))
        found = [(str(row["Id"]), row.get("Labels") or {}) for row in rows]
        return [
            (docker_id, str(actual.get(LABEL_CONTAINER, "")))
            for docker_id, actual in found
            # Do not rely on dockerd's filter alone: callers remove what is returned.
            if labels.items() <= actual.items()
        ]

    async def inspect_image(self, image: str) -> Mapping[str, Any]:
        found: Mapping[str, Any] = await self._call(lambda client: client.inspect_image(image))
        return found

    async def repo_digests(self, image: str) -> list[str] | None:
        """Return an image's REPOSITORY@DIGEST names, or None if dockerd does not have the image."""
        try:
            found = await self.inspect_image(image)
        except EngineRejected as error:
            if error.not_found:
                return None
            raise
        return sorted(found.get("RepoDigests") or ())

    async def registry_digest(self, image: str) -> str:
        """Have dockerd ask the registry for an image's digest. The caller must limit the time.

        The SDK's `inspect_distribution` would occupy a thread for as long as a registry hangs.
        """
        if ".." in image.split("/"):
            raise EngineRejected(400, "invalid reference format")
        repository, _ = parse_repository_tag(image)
        headers = await self._in_thread(lambda: _credentials(self._settings, repository))
        path = f"/distribution/{quote(image, safe='/:@')}/json"
        async with self._stream("GET", path, {}, headers) as response:
            found = _object(await response.read())
        return str((found.get("Descriptor") or {}).get("digest", ""))

    # ---- Streams -------------------------------------------------------------------

    async def events(self, since_s: int) -> AsyncGenerator[tuple[str, str]]:
        """Yield (Docker id, action) for "die" and "oom" events of mesos-py containers.

        The first item is ("", "") and signals that the subscription is active.
        """
        actions = ["die", "oom"]
        criteria = {"type": ["container"], "label": [LABEL_CONTAINER], "event": actions}
        query = {"since": str(since_s), "filters": json.dumps(criteria)}
        async with self._stream("GET", "/events", query) as response:
            yield "", ""
            async for line in _lines(response):
                # API 1.52 dropped the top-level `id` and `status`.
                yield str(line.get("Actor", {}).get("ID", "")), str(line.get("Action", ""))

    async def logs(
        self, docker_id: str, *, since: str = "0", follow: bool = False, tail: int | None = None
    ) -> AsyncGenerator[bytes]:
        """Stream a container's timestamped log frames, or only the last `tail` entries."""
        query = {"stdout": "1", "stderr": "1", "timestamps": "1", "since": since}
        query["follow"] = "1" if follow else "0"
        query["tail"] = "all" if tail is None else str(tail)
        async with self._stream("GET", f"/containers/{docker_id}/logs", query) as response:
            async for chunk in response.content.iter_any():
                yield chunk

    async def archive(self, docker_id: str, path: str, limit: int) -> bytes:
        """Return the first `limit` bytes of a tar archive of a path in the container."""
        url = f"/containers/{docker_id}/archive"
        async with self._stream("GET", url, {"path": path}) as response:
            try:
                return await response.content.readexactly(limit)
            except asyncio.IncompleteReadError as shorter:
                return shorter.partial

    async def attach(
        self, docker_id: str, *, output: bool
    ) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Connect to a container's stdin, and to its stdout if `output` is set."""
        # Docker's default detach keys would swallow Ctrl-P. Detaching cannot be turned off, so
        # choose an unlikely key sequence.
        keys = ",".join(["ctrl-%5E", "ctrl-_"] * 4)
        query = f"stream=1&stdin=1&stdout={output:d}&detachKeys={keys}"
        target = f"/v{self.dockerd.api_version}/containers/{docker_id}/attach?{query}"
        # Send the HTTP request directly, because aiohttp does not expose an upgraded connection.
        headers = "Host: docker\r\nConnection: Upgrade\r\nUpgrade: tcp\r\n"
        with contextlib.ExitStack() as stack:
            try:
                async with asyncio.timeout(self._settings.timeout_s):
                    reader, writer = await asyncio.open_unix_connection(self._settings.socket)
                    stack.callback(writer.close)
                    writer.write(f"POST {target} HTTP/1.1\r\n{headers}\r\n".encode())
                    status = int((await reader.readuntil(b"\r\n\r\n")).split()[1])
            except (OSError, EOFError) as error:
                raise EngineUnreachable(str(error) or type(error).__name__) from None
            if status != 101:
                raise EngineRejected(status, f"cannot attach to stdin (status {status})")
            stack.pop_all()
        return reader, writer

    async def start_exec(self, exec_id: str) -> AsyncGenerator[bytes]:
        """Start an exec and yield its combined stdout and stderr until it exits."""
        body = {"Detach": False, "Tty": False}
        rest = b""
        async with self._stream("POST", f"/exec/{exec_id}/start", {}, body=body) as response:
            async for chunk in response.content.iter_any():
                rest += chunk
                while len(rest) >= FRAME_HEADER:
                    end = FRAME_HEADER + int.from_bytes(rest[4:FRAME_HEADER], "big")
                    if end > len(rest):
                        break
                    yield rest[FRAME_HEADER:end]
                    rest = rest[end:]

    async def pull(self, image: str) -> AsyncGenerator[Mapping[str, Any]]:
        """Pull an image, yielding Docker's progress messages. Raise `EngineRejected` on failure."""
        repository, tag = parse_repository_tag(image)
        headers = await self._in_thread(lambda: _credentials(self._settings, repository))
        query = {"fromImage": repository, "tag": tag or "latest"}
        async with self._stream("POST", "/images/create", query, headers) as response:
            async for line in _lines(response):
                if error := (line.get("errorDetail") or {}).get("message") or line.get("error"):
                    raise EngineRejected(500, str(error))
                yield line

    @contextlib.asynccontextmanager
    async def _stream(
        self,
        method: str,
        path: str,
        query: dict[str, str],
        headers: dict[str, str] | None = None,
        body: Mapping[str, Any] | None = None,
    ) -> AsyncIterator[aiohttp.ClientResponse]:
        assert self._session is not None
        url = f"http://docker/v{self.dockerd.api_version}{path}"
        try:
            async with self._session.request(
                method, url, params=query, headers=headers, json=body
            ) as response:
                if response.status >= 400:
                    raise EngineRejected(response.status, _message(await response.text()))
                yield response
        except (aiohttp.ClientError, OSError) as error:
            raise EngineUnreachable(str(error) or type(error).__name__) from None

    # ---- Threads -------------------------------------------------------------------

    async def _call(self, work: Callable[[Any], T]) -> T:
        return await self._in_thread(lambda: work(self._client()))

    async def _in_thread(self, work: Callable[[], T]) -> T:
        def run() -> T:
            with _translate_errors():
                return work()

        return await asyncio.get_running_loop().run_in_executor(self._threads, run)

    def _describe(self) -> tuple[Mapping[str, Any], Mapping[str, Any]]:
        """Query the unversioned `/version`, then `/info` with a version that dockerd accepts."""
        with contextlib.closing(self._new_client(Dockerd().api_version)) as client:
            version = client.version(api_version=False)
        with contextlib.closing(self._new_client(negotiate(version))) as client:
            return version, client.info()

    def _new_client(self, version: str) -> docker.APIClient:
        return new_client(str(self._settings.socket), version, self._settings.timeout_s)

    def _client(self) -> docker.APIClient:
        """Return the calling thread's client. SDK clients are not thread-safe."""
        client: docker.APIClient | None = getattr(self._thread_local, "client", None)
        if client is None:
            client = self._new_client(self.dockerd.api_version)
            self._thread_local.client = client
            self._clients.append(client)
        return client


@contextlib.contextmanager
def _translate_errors() -> Iterator[None]:
    """Convert SDK, requests and socket errors to EngineError."""
    try:
        yield
    except docker_errors.APIError as error:
        response = error.response
        status = response.status_code if response is not None else 500
        raise EngineRejected(status, str(error.explanation or error)) from None
    except (requests.exceptions.RequestException, OSError) as error:
        raise EngineUnreachable(_root_cause(error)) from None
    except docker_errors.DockerException as error:
        # The SDK rejected an argument or a credential helper failed, which no retry would fix.
        raise EngineRejected(400, str(error)) from None


def _root_cause(error: BaseException) -> str:
    """Return the message of the exception's root cause."""
    seen: BaseException = error
    while (inner := seen.__cause__ or seen.__context__) is not None:
        seen = inner
    if isinstance(seen, OSError) and seen.strerror:
        return seen.strerror
    return shortened(str(seen) or type(seen).__name__)


def _container_config(request: CreateRequest, api_version: str) -> dict[str, Any]:
    config = dict(request.config)
    # API 1.44 moved the MAC address to the network endpoint, and 1.52 ignores the old field.
    if config.get("mac_address") and api_at_least(api_version, "1.44"):
        endpoint = {"MacAddress": config.pop("mac_address")}
        config["networking_config"] = {"EndpointsConfig": {request.host["network_mode"]: endpoint}}
    return config


def _host_config(client: docker.APIClient, request: CreateRequest) -> Any:
    arguments = dict(request.host)
    log = arguments.pop("log")
    return client.create_host_config(
        **arguments,
        log_config=docker_types.LogConfig(type="json-file", config=log),
        mounts=[
            docker_types.Mount(
                each.target,
                each.source,
                type="volume" if each.is_volume else "bind",
                read_only=each.read_only,
                driver_config=_driver_config(each),
            )
            for each in request.mounts
        ],
        ulimits=[
            docker_types.Ulimit(name=each.name, soft=each.soft, hard=each.hard)
            for each in request.ulimits
        ],
    )


def _driver_config(mount: MountPoint) -> docker_types.DriverConfig | None:
    if not mount.driver and not mount.driver_options:
        return None
    return docker_types.DriverConfig(mount.driver or "local", dict(mount.driver_options))


def _credentials(settings: DockerSettings, repository: str) -> dict[str, str]:
    """Build the auth header for the image's registry from the configured credentials."""
    if isinstance(settings.config, dict):
        if not settings.config:
            return {}  # the SDK would fall back to ~/.docker
        # The SDK removes keys from the dict that it is given.
        configured = docker_auth.load_config(config_dict=copy.deepcopy(settings.config))
    else:
        path = str(settings.config / "config.json") if settings.config is not None else None
        configured = docker_auth.load_config(config_path=path)
    registry, _ = docker_auth.resolve_repository_name(repository)
    found = docker_auth.resolve_authconfig(configured, registry)
    if not found:
        return {}
    return {"X-Registry-Auth": docker_auth.encode_header(found).decode("ascii")}


async def _lines(response: aiohttp.ClientResponse) -> AsyncGenerator[dict[str, Any]]:
    """Decode a response of newline-delimited JSON objects."""
    rest = b""
    async for chunk in response.content.iter_any():
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            if line.strip():
                yield _object(line)
        if len(rest) > _MAX_LINE:
            raise EngineUnreachable("dockerd sent a line that is too long")
    if rest.strip():
        yield _object(rest)


def _object(line: bytes) -> dict[str, Any]:
    try:
        found = json.loads(line)
    except ValueError:
        raise EngineUnreachable("dockerd sent invalid JSON") from None
    return found if isinstance(found, dict) else {}


def _message(text: str) -> str:
    try:
        return str(json.loads(text)["message"])
    except ValueError, KeyError, TypeError:
        return text
