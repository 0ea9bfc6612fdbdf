"""API version negotiation, against a stub that enforces dockerd's version range."""

import pytest
from aiohttp import web

from agent.containers.docker.engine import Engine
from agent.containers.docker.settings import DockerSettings


@pytest.mark.parametrize(
    ("oldest", "newest", "expected"),
    [("1.12", "1.41", "1.41"), ("1.44", "1.52", "1.44"), ("1.40", "1.54", "1.41")],
    ids=["20.10", "29.0", "29.3"],
)
async def test_the_engine_uses_a_supported_version(tmp_path_factory, oldest, newest, expected):
    answers = {
        "/version": {"MinAPIVersion": oldest, "ApiVersion": newest},
        f"/v{expected}/info": {"CgroupDriver": "systemd"},
        f"/v{expected}/events": {"Action": "oom", "Actor": {"ID": "c1"}},
    }

    async def handle(request):
        if request.path not in answers:
            return web.json_response({"message": "unsupported client version"}, status=400)
        return web.json_response(answers[request.path])

    path = tmp_path_factory.mktemp("d") / "sock"
    runner = web.ServerRunner(web.Server(handle))
    await runner.setup()
    await web.UnixSite(runner, path).start()
    engine = Engine(DockerSettings(socket=path))
    try:
        await engine.connect()
        assert engine.dockerd.cgroup_driver == "systemd"
        assert [event async for event in engine.events(0)] == [("", ""), ("c1", "oom")]
    finally:
        await engine.close()
        await runner.cleanup()
