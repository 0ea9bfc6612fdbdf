"""Invocation of skopeo and umoci."""

from __future__ import annotations

import asyncio
import contextlib
import os
import re
import shutil
from collections.abc import Collection, Iterator
from pathlib import Path
from typing import Final

from agent.containers.images.store.concurrency import uninterrupted
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.references import Reference, is_loopback
from agent.containers.images.store.directory import LAYOUT, ROOTFS
from mesos_py.base import syscalls
from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import Unavailable

_PACKAGES: Final = {"skopeo": "skopeo", "umoci": "umoci", "setpriv": "util-linux"}
# Other variables could lead skopeo to root's credentials.
_INHERITED: Final = re.compile(r"PATH|SSL_CERT_(FILE|DIR)|(?i:(https?|no)_proxy)")
# The shell covers an agent that died before setpriv asked for the signal.
_TETHER: Final = ("--pdeathsig", "KILL", "/bin/sh", "-c", '[ "$PPID" = "$0" ] && exec "$@"')
# Relative, because both tools split their argument at a colon, which a work directory may have.
_IMAGE: Final = f"{LAYOUT}:image"
_MAX_ERROR: Final = 600


class Tools:
    """Runs the tools in `home`. Cancelling a call kills its process. Calls raise Unavailable."""

    def __init__(self, home: Path, insecure_registries: Collection[str]) -> None:
        self._home = home
        self._insecure = insecure_registries

    def prepare(self) -> None:
        """Check for the tools and turn off the host's credential helpers. Blocks."""
        for name in _PACKAGES:
            _find(name)
        override = self._home / ".config/containers/registries.conf.d/no-helpers.conf"
        if not override.exists():
            setting = 'credential-helpers = ["containers-auth.json"]\n'
            write_atomically(override, setting, durable=True)

    async def manifest(self, reference: Reference, login: Login | None) -> bytes:
        """Fetch a manifest or an index, exactly as the registry serves it."""
        with self._source(reference, login, "--") as (source, fds):
            return await self._run("skopeo", ["inspect", "--raw", *source], self._home, login, fds)

    async def download(self, reference: Reference, login: Login | None, staging: Path) -> None:
        """Download and verify the blobs that `staging` lacks."""
        options = ["--tmpdir=.", "copy", "--quiet", "--remove-signatures", "--retry-times=2"]
        # umoci 0.4 cannot read zstd.
        options.append("--dest-compress-format=gzip")
        with self._source(reference, login, "--src-") as (source, fds):
            await self._run("skopeo", [*options, *source, f"oci:{_IMAGE}"], staging, login, fds)

    async def unpack(self, staging: Path) -> None:
        """Flatten the downloaded layers into one tree."""
        arguments = ["--log=error", "raw", "unpack", "--image", _IMAGE, ROOTFS]
        await self._run("umoci", arguments, staging, None, [])

    @contextlib.contextmanager
    def _source(
        self, reference: Reference, login: Login | None, prefix: str
    ) -> Iterator[tuple[list[str], list[int]]]:
        """Yield skopeo's arguments for a source image, and the descriptors that they name."""
        arguments = ["--", f"docker://{reference}"]
        if is_loopback(reference.registry) or reference.registry in self._insecure:
            arguments.insert(0, f"{prefix}tls-verify=false")
        if login is None:
            yield [f"{prefix}no-creds", *arguments], []
            return
        # In memory, so that not even a crash leaves credentials on disk.
        with os.fdopen(fd := syscalls.memfd_create("authfile"), "wb") as file:
            os.fchmod(fd, 0o600)
            file.write(login.authfile())
            file.flush()
            yield [f"{prefix}authfile=/proc/self/fd/{fd}", *arguments], [fd]

    async def _run(
        self, tool: str, arguments: list[str], cwd: Path, login: Login | None, fds: list[int]
    ) -> bytes:
        inherited = {key: value for key, value in os.environ.items() if _INHERITED.fullmatch(key)}
        process = await asyncio.create_subprocess_exec(
            *(_find("setpriv"), *_TETHER, str(os.getpid()), _find(tool), *arguments),
            stdin=asyncio.subprocess.DEVNULL,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.PIPE,
            cwd=cwd,
            env={**inherited, "HOME": str(self._home), "XDG_RUNTIME_DIR": str(self._home)},
            pass_fds=fds,
            umask=0o022,
            start_new_session=True,
        )
        try:
            output, errors = await process.communicate()
        except asyncio.CancelledError:
            with contextlib.suppress(ProcessLookupError):
                process.kill()
            await uninterrupted(process.communicate())
            raise
        if process.returncode != 0:
            reason = error_summary(errors, login) or f"exit status {process.returncode}"
            raise Unavailable(f"{tool} failed: {reason}")
        return output


def error_summary(stderr: bytes, login: Login | None) -> str:
    """Reduce a tool's output, which may quote a registry or an image, to one harmless line."""
    text = stderr.decode(errors="replace").strip().removeprefix("⨯")
    if match := re.search(r'level=fatal msg="(.*)"', text):
        text = re.sub(r'\\(["\\])', r"\1", match[1])
    # `skopeo inspect` starts even its network errors with this.
    text = re.sub(r'^Error parsing image name "\S+": ', "", text)
    if login is not None:
        text = login.redact(text)
    if len(text) > _MAX_ERROR:
        # Go puts the cause last.
        text = f"{text[: _MAX_ERROR // 2]}…{text[-_MAX_ERROR // 2 :]}"
    return "".join(each if each.isprintable() else " " for each in text).strip()


def _find(tool: str) -> str:
    if (path := shutil.which(tool)) is None:
        raise Unavailable(
            f"images need {tool}, which is not on the agent's PATH; "
            f"install the package {_PACKAGES[tool]}"
        )
    return str(Path(path).absolute())
