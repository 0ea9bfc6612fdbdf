"""The Engine client against a stub that replays the replies of several Docker versions.

tests/fixtures/docker was recorded from Debian's builds with tests/kit/agent/docker_replies.py,
28.5.2 with DOCKER_MIN_API_VERSION=1.44. The Docker 29 replies follow the Engine API changelog.
"""

import contextlib
import json
from pathlib import Path

import pytest
from aiohttp import web

from agent.containers.docker.engine import Engine
from agent.containers.docker.images import ImagePuller
from agent.containers.docker.limits import Limits
from agent.containers.docker.request import CreateRequest
from agent.containers.docker.settings import DockerSettings
from agent.containers.docker.statistics import usage_of
from mesos_py.builders.containers import docker_container
from mesos_py.errors import Unavailable

FIXTURES = Path(__file__).parents[2] / "fixtures" / "docker"
RECORDED = {path.stem: json.loads(path.read_text()) for path in sorted(FIXTURES.glob("*.json"))}


def derived(version: str, oldest: str, newest: str, api: str = "") -> dict:
    """Return the newest recording with another version range and the events of API 1.52."""
    replies = RECORDED["28.5.2"]
    events = [
        {key: value for key, value in event.items() if key not in ("id", "status", "from")}
        for event in replies["events"]
    ]
    described = {"Version": version, "MinAPIVersion": oldest, "ApiVersion": newest}
    return {**replies, "api": api, "version": described, "events": events}


SUPPORTED = {
    **RECORDED,
    "29.0": derived("29.0.0", "1.44", "1.52", "1.44"),
    "29.0 with only 1.52": derived("29.0.0", "1.52", "1.52", "1.52"),
    "29.3": derived("29.3.0", "1.40", "1.54", "1.41"),
}


@pytest.fixture
async def connect(tmp_path_factory):
    """Return a function that serves some replies and connects an Engine to them."""
    async with contextlib.AsyncExitStack() as stack:

        async def serve(replies, created=None, **settings):
            prefix = f"/v{replies['api']}"
            bodies = {
                "/version": [replies["version"]],
                f"{prefix}/info": [replies["info"]],
                f"{prefix}/events": replies["events"],
                f"{prefix}/containers/c/json": [replies["inspect"]],
                f"{prefix}/containers/c/stats": [replies["stats"]],
                f"{prefix}/containers/create": [{"Id": "c"}],
                f"{prefix}/images/create": [{"errorDetail": {"message": "manifest unknown"}}],
            }

            async def handle(request):
                if request.path not in bodies:
                    return web.json_response({"message": "unsupported version"}, status=400)
                if created is not None and request.can_read_body:
                    created.update(await request.json())
                return web.Response(text="\n".join(map(json.dumps, bodies[request.path])))

            path = tmp_path_factory.mktemp("d") / "sock"
            runner = web.ServerRunner(web.Server(handle))
            await runner.setup()
            stack.push_async_callback(runner.cleanup)
            await web.UnixSite(runner, path).start()
            engine = Engine(DockerSettings(socket=path, **settings))
            stack.push_async_callback(engine.close)
            await engine.connect()
            return engine

        yield serve


@pytest.mark.parametrize("name", SUPPORTED)
async def test_replies_of_each_supported_docker_version_are_parsed(connect, name):
    replies = SUPPORTED[name]
    engine = await connect(replies)
    assert (engine.dockerd.api_version, engine.dockerd.has_init) == (replies["api"], True)
    docker_id = replies["inspect"]["Id"]
    events = [event async for event in engine.events(0)]
    assert events == [("", ""), (docker_id, "oom"), (docker_id, "die")]
    state = await engine.inspect("c")
    assert (state.alive, state.exit_code, state.out_of_memory) == (False, 137, True)
    usage = usage_of(await engine.stats("c"), Limits(1024, 0, 32 << 20))
    assert 0 < usage["memory_bytes"] < usage["memory_limit_bytes"] == 32 << 20


@pytest.mark.parametrize(
    ("version", "oldest", "newest"), [("19.03.15", "1.12", "1.40"), ("99.0.0", "1.90", "1.99")]
)
async def test_unsupported_docker_version_fails_with_an_error_naming_the_version(
    connect, version, oldest, newest
):
    text = f"docker-socket: '.*': Docker {version} is not supported: .* {oldest} to {newest}, "
    with pytest.raises(Unavailable, match=text):
        await connect(derived(version, oldest, newest))


@pytest.mark.parametrize("name", ["20.10.24", "28.5.2", "29.0 with only 1.52"])
async def test_mac_address_is_sent_in_the_field_that_the_docker_api_version_expects(connect, name):
    created, address = {}, "02:42:ac:11:00:63"
    engine = await connect(SUPPORTED[name], created)
    host = {"network_mode": "bridge", "log": {}}
    await engine.create(CreateRequest("c", "tiny:1", {"mac_address": address}, host))
    if name == "20.10.24":
        assert created["MacAddress"] == address
    else:
        assert "MacAddress" not in created
        assert created["NetworkingConfig"]["EndpointsConfig"] == {"bridge": {"MacAddress": address}}


@pytest.mark.filterwarnings("ignore:docker-credential-missing not installed")
@pytest.mark.parametrize(
    ("image", "config", "cause"),
    [
        ("tiny:1", {}, "manifest unknown"),
        ("tiny:1", {"credsStore": "missing"}, "docker-credential-missing not installed"),
        ("https://host/image", {"auths": {"a": {}}}, "Repository name cannot contain a scheme"),
    ],
    ids=["errorDetail", "credential helper", "image name"],
)
async def test_permanent_docker_pull_error_is_reported_without_retries(
    connect, image, config, cause
):
    engine = await connect(SUPPORTED["29.0"], config=config)
    with pytest.raises(Unavailable, match=f"cannot pull image .*{cause}"):
        await ImagePuller(engine, DockerSettings(pull_timeout_s=20)).ensure(
            docker_container(image, force_pull=True)
        )
