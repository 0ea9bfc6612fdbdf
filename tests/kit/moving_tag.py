"""A scenario for both image runtimes, in which a tag moves between submissions."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster
from tests.kit.registry import Registry

_OUTDATED = "may use an outdated copy"


def check_moving_tag(cluster: Cluster, near_registry: Callable[..., Any]) -> None:
    """Check which version each submission runs on the cluster's only agent.

    `near_registry(function)` must call the function in the network namespace that pulls images.
    """

    def push(version: str) -> str:
        config = {"Env": ["PATH=/bin", f"CODE={version}"]}
        return str(near_registry(lambda: registry.push("moving", config=config)))

    def run() -> tuple[str, bool]:
        ended = cluster.cli("run", "--no-prefix", "--image", image, "echo $CODE")
        assert ended.code == 0, ended
        return ended.out.decode().strip(), _OUTDATED in ended.err

    registry: Registry = near_registry(Registry().__enter__)
    try:
        image = push("v1")
        assert run() == ("v1", False)

        push("v2")
        blobs = near_registry(lambda: registry.blob_gets)
        job = {"image": image, "command": "test $CODE = v2", "instances": 2, "parallel": 1}
        with JobClient(cluster.address) as client:
            held = client.request("POST", "/submissions", body={"job": job, "hold": True})
        # dockerd reads the image's configuration, which is a blob, but no layer.
        assert near_registry(lambda: registry.blob_gets) - blobs <= 1

        push("v3")
        assert run() == ("v3", False)
        cluster.restart_master()
        for action in ("release", "wait"):
            ended = cluster.cli("job", action, str(held["number"]))
            assert ended.code == 0, ended
    finally:
        registry.__exit__()
    # The late pull of v2 has not moved the agent's copy of the tag back.
    assert run() == ("v3", True)
