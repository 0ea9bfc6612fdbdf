"""A cluster whose agent runs images on runc, with a registry on loopback."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from mesos_py import image_container
from mesos_py.model.task_states import TASK_FAILED, TASK_FINISHED
from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.framework import Framework
from tests.kit.registry import Registry
from tests.kit.waiting import until

NEEDS = ("root", "runc", "skopeo", "umoci", "tini-static", "docker-registry", "busybox")
# Without headroom, the cache also works on a nearly full disk.
FLAGS = {"image_providers": "docker", "image_gc_config": '{"image_disk_headroom": 0}'}
RESOURCES = "cpus:16;mem:16384;disk:1000;ports:[21000-21009]"


class ImageHost:
    """One agent and one framework. Tasks may mount what is below `shared`."""

    def __init__(self, cluster: Cluster, registry: Registry, framework: Framework, **flags: str):
        self.cluster, self.registry, self.framework = cluster, registry, framework
        self.image = registry.push("base")
        self.shared = cluster.directory / "shared"
        self.shared.mkdir()
        own = {"image_host_paths": str(self.shared), "resources": RESOURCES}
        if "cgroups" in flags.get("isolation", ""):
            own |= cgroup_host.FLAGS
        self.agent = cluster.start_agent(**FLAGS | own | flags)

    def launch(self, command, container=None, **options) -> str:
        options = {"mem": 64, "container": container or image_container(self.image), **options}
        self.framework.revive()
        offer = self.framework.gather("cpus:8;disk:500")
        task = self.framework.task(command, offer, **options)
        self.framework.driver.launch_tasks(offer, task, filters=0)
        self.framework.suppress()
        return task.task_id.value

    def output(self, command, container=None, **options) -> str:
        """Run a task that must succeed, and return its stdout."""
        task = self.launch(command, container, **options)
        try:
            self.framework.status(task, TASK_FINISHED)
        except AssertionError as error:
            error.add_note(self.read(task, "stderr"))
            raise
        return self.read(task)

    def failure(self, command, container=None, **options) -> str:
        """Run a task that must fail, and return its status message."""
        return self.framework.status(
            self.launch(command, container, **options), TASK_FAILED
        ).message

    def read(self, task: str, name: str = "stdout") -> str:
        pattern = f"agents/*/frameworks/*/executors/{task}/runs/latest/{name}"
        return next((file.read_text() for file in self.agent.work_dir.glob(pattern)), "")

    def processes(self) -> list[psutil.Process]:
        """Return the processes of all containers, including runc."""
        return [
            each
            for each in psutil.process_iter(["environ"], ad_value={})
            if each.info["environ"].get("MESOS_DIRECTORY", "").startswith(f"{self.agent.work_dir}/")
        ]

    def assert_clean(self) -> None:
        """Wait until no bundle or process is left, and check that the host has no mount."""
        until(lambda: not list(self.agent.work_dir.glob("bundles/*")) and not self.processes())
        assert f"{self.agent.work_dir}/" not in Path("/proc/self/mountinfo").read_text()


@contextmanager
def image_host(directory: Path, **flags: str) -> Iterator[ImageHost]:
    with Registry() as registry, Cluster(directory) as cluster:
        with Framework(cluster.address, roles=["ml"], checkpoint=True) as framework:
            framework.suppress()
            host = ImageHost(cluster, registry, framework, **flags)
            yield host
        host.assert_clean()
