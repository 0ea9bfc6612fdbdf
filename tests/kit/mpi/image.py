"""A Docker image for MPICH ranks, built from this machine's files."""

from __future__ import annotations

import io
import subprocess
import tarfile
from pathlib import Path
from typing import Any, Final

from tests.kit.agent.dockerd import add_busybox

IMAGE: Final = "mpich-here:1"
PROGRAM: Final = "/parts"
_PROXY: Final = Path("/usr/bin/hydra_pmi_proxy")


def import_mpich(client: Any, program: Path) -> None:
    """Import IMAGE with busybox, MPICH's proxy, the program as PROGRAM, and their libraries."""
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        add_busybox(archive)
        archive.add(program, PROGRAM)
        archive.add(_PROXY, str(_PROXY))
        for library in sorted(_loaded(program) | _loaded(_PROXY)):
            # /lib is a link to /usr/lib, both on the host and in the image.
            archive.add(library.resolve(), f"usr{library}".replace("usr/usr", "usr"))
    client.import_image_from_data(buffer.getvalue(), repository=IMAGE.split(":")[0], tag="1")


def _loaded(program: Path) -> set[Path]:
    """Return the paths of the shared libraries that a program loads."""
    output = subprocess.run(
        ["ldd", str(program)], capture_output=True, text=True, check=True
    ).stdout
    words = {word for line in output.splitlines() for word in line.split()}
    return {Path(word) for word in words if word.startswith("/")}
