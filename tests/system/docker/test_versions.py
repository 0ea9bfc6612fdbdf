"""The version of an image that a submission runs on dockerd."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.kit.agent.dockerd import NEEDS
from tests.kit.cluster import Cluster
from tests.kit.moving_tag import check_moving_tag
from tests.system.docker.test_jobs import start_agent

pytestmark = pytest.mark.needs(*NEEDS, "docker-registry")


def test_docker_submission_runs_the_version_that_its_tag_had_when_submitted(dockerd, tmp_path):
    with (
        dockerd.network() as namespace,
        ThreadPoolExecutor(1, initializer=os.setns, initargs=(namespace,)) as inside,
        Cluster(tmp_path) as cluster,
    ):
        start_agent(cluster, dockerd)
        check_moving_tag(cluster, lambda function: inside.submit(function).result())
