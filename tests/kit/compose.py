"""deploy/docker-compose.yml on a private dockerd, with images that need no registry."""

from __future__ import annotations

import json
import os
import subprocess
from pathlib import Path
from typing import Any, Final, Self

from tests.kit.agent import images
from tests.kit.agent.dockerd import PrivateDockerd
from tests.kit.zookeeper import TLS_CLASSPATH

DEPLOY: Final = Path(__file__).parents[2] / "deploy"
ZOOKEEPERS: Final = ("zk1", "zk2", "zk3")
MASTERS: Final = ("master1", "master2", "master3")
# Long enough for `up --build` on a busy machine.
_LIMIT_S: Final = 600
# The entry point of the stand-in image for `secure-zk`: as in the official image, ZOO_CFG_EXTRA is
# added to the settings. "$$" is Compose's escape for "$".
_TLS_ZOOKEEPER: Final = (
    "printf '%s\\n' dataDir=/data admin.enableServer=false $$ZOO_SERVERS $$ZOO_CFG_EXTRA >/zoo.cfg;"
    f"echo 1 >/data/myid; exec java -Xmx96m -cp {TLS_CLASSPATH} "
    "org.apache.zookeeper.server.quorum.QuorumPeerMain /zoo.cfg"
)


class Compose:
    """The file's services as one Compose project, which is removed when the block ends."""

    def __init__(
        self,
        dockerd: PrivateDockerd,
        directory: Path,
        profile: str = "",
        *,
        deploy: Path = DEPLOY,
        image: str = images.MESOS_PY,
    ) -> None:
        self.dockerd = dockerd
        self._deploy = deploy
        # The stand-in for the official image needs this machine's Java.
        mounts = {
            name: {"volumes": images.zookeeper_mounts()} for name in (*ZOOKEEPERS, "secure-zk")
        }
        mounts["secure-zk"]["entrypoint"] = ["/bin/sh", "-c", _TLS_ZOOKEEPER]
        override = directory / "here.json"
        override.write_text(json.dumps({"services": mounts}))
        self._argv = ["docker-compose", "--project-name", directory.name, "--ansi", "never"]
        self._argv += ["--file", str(deploy / "docker-compose.yml"), "--file", str(override)]
        self._argv += ["--profile", profile] if profile else []
        self._env = {
            "PATH": os.environ["PATH"],
            "HOME": str(directory),
            "DOCKER_HOST": f"unix://{dockerd.socket}",
            "BASE": images.BASE,
            "MESOS_PY_IMAGE": image,
            "ZOOKEEPER_IMAGE": images.ZOOKEEPER,
        }

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.run("down", "--volumes", "--timeout", "20")

    def start(self, *args: str) -> subprocess.Popen[str]:
        """Start docker-compose with these arguments in the background."""
        return subprocess.Popen(
            [*self._argv, *args],
            env=self._env,
            cwd=self._deploy,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )

    def run(self, *args: str) -> str:
        """Run docker-compose with these arguments and return its output."""
        with self.start(*args) as process:
            out, errors = process.communicate(timeout=_LIMIT_S)
        assert process.returncode == 0, f"{args}: {out}{errors}\n{self.describe()}"
        return out

    def up(self, agents: int) -> None:
        self.run("up", "--detach", "--no-build", "--scale", f"agent={agents}")

    # ---- Containers ------------------------------------------------------------------

    def containers(self, service: str) -> list[dict[str, Any]]:
        """Inspect the containers of a service, ordered by container number."""
        label = f"com.docker.compose.service={service}"
        rows = self.dockerd.client.containers(all=True, filters={"label": [label]})
        found = [self.dockerd.client.inspect_container(row["Id"]) for row in rows]
        number = "com.docker.compose.container-number"
        return sorted(found, key=lambda each: int(each["Config"]["Labels"][number]))

    def describe(self) -> str:
        """Return each container's state, latest health checks and last lines of output."""
        client, lines = self.dockerd.client, []
        for row in client.containers(all=True):
            found = client.inspect_container(row["Id"])
            lines.append(f"--- {found['Name']}: {row['Status']}, {found['RestartCount']} restarts")
            for check in found["State"].get("Health", {}).get("Log", []):
                lines.append(f"health check at {check['Start']}: {check['Output'][-80:]!r}")
            lines.append(client.logs(row["Id"], tail=15).decode(errors="replace"))
        return "\n".join(lines)

    def inside(self, docker_id: str, *args: str) -> tuple[int, str]:
        """Run a command in a container and return its exit code and output."""
        client = self.dockerd.client
        created = client.exec_create(docker_id, list(args))
        printed = client.exec_start(created["Id"]).decode()
        return int(client.exec_inspect(created["Id"])["ExitCode"]), printed
