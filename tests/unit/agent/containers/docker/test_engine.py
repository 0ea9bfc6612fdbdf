"""Registry credentials for image pulls."""

import base64
import json

from agent.containers.docker.engine import _credentials
from agent.containers.docker.settings import DockerSettings


def test_inline_docker_credentials_apply_to_every_pull_from_their_registry_only():
    entry = {"auth": base64.b64encode(b"ann:secret").decode()}
    settings = DockerSettings(config={"auths": {"localhost:5000": entry}})
    for _ in range(2):
        header = _credentials(settings, "localhost:5000/app")["X-Registry-Auth"]
        assert json.loads(base64.urlsafe_b64decode(header))["username"] == "ann"
    assert _credentials(settings, "localhost:5001/app") == {}
