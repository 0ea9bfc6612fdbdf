"""Invocation of skopeo and umoci."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import re
import signal
import sys
from collections.abc import AsyncIterator, Collection, Iterator, Sequence
from pathlib import Path
from typing import Any, Final

from agent.containers.images.store import unpack
from agent.containers.images.store.archives import ArchiveTooLarge
from agent.containers.images.store.concurrency import in_thread, uninterrupted
from agent.containers.images.store.core.logins import Login
from agent.containers.images.store.core.manifests import LayerSource
from agent.containers.images.store.core.references import Reference, is_loopback
from mesos_py.base import syscalls
from mesos_py.base.atomic_files import write_atomically
from mesos_py.base.image_tools import find_tool, install_advice, uses_dnf
from mesos_py.errors import Unavailable

_PROGRAMS: Final = ("skopeo", "umoci", "setpriv")
# The environment variables that the tools inherit. Any others could point skopeo to root's
# credentials.
_INHERITED: Final = re.compile(r"PATH|SSL_CERT_(FILE|DIR)|(?i:(https?|no)_proxy)")
# The setpriv arguments that kill a tool when the agent dies. The shell command checks that the
# agent is still the parent, in case it died before --pdeathsig took effect.
_TETHER: Final = ("--pdeathsig", "KILL", "/bin/sh", "-c", '[ "$PPID" = "$0" ] && exec "$@"')
# The environment variables that a Python subprocess may need in order to start.
_FOR_PYTHON: Final = re.compile(r"PYTHON\w+|LD_LIBRARY_PATH")
_POLICY: Final = Path("/etc/containers/policy.json")
# A destination that makes `skopeo copy` fail on purpose. No manifest has this digest, so skopeo
# fails without connecting to the destination.
_NOWHERE: Final = f"docker://localhost:0/nowhere@sha256:{'0' * 64}"
# These errors come from steps after the signature policy check, so they show that the check passed.
_POLICY_PASSED: Final = re.compile(
    r"skopeo failed: (initializing image from source |Digest of source image's manifest would not)"
)
_MAX_ERROR: Final = 600


class Tools:
    """Runs skopeo and umoci, with `home` as their home directory.

    Cancelling a call kills its process. Failed calls raise Unavailable.
    """

    def __init__(self, home: Path, insecure_registries: Collection[str]) -> None:
        self._home = home
        self._insecure = insecure_registries
        self._programs: dict[str, str] = {}

    def prepare(self) -> None:
        """Check for the tools and turn off the host's credential helpers. Blocks."""
        self._programs = {name: _find(name) for name in _PROGRAMS}
        override = self._home / ".config/containers/registries.conf.d/no-helpers.conf"
        if not override.exists():
            setting = 'credential-helpers = ["containers-auth.json"]\n'
            write_atomically(override, setting, durable=True)

    async def manifest(self, reference: Reference, login: Login | None) -> bytes:
        """Fetch a manifest or an index, exactly as the registry serves it."""
        with self._access(reference, login, "--") as (options, fds):
            arguments = ["inspect", "--raw", *options, "--", f"docker://{reference}"]
            return await self._skopeo(arguments, login, fds)

    @contextlib.asynccontextmanager
    async def proxy(
        self, reference: Reference, login: Login | None, channel: int
    ) -> AsyncIterator[asyncio.subprocess.Process]:
        """Run skopeo's image proxy on the socket `channel`."""
        with self._access(reference, login, "--") as (options, fds):
            command = [self._programs["skopeo"], "experimental-image-proxy", *options]
            streams = {"stdin": channel, "stderr": asyncio.subprocess.DEVNULL}
            async with self._started(command, pass_fds=fds, **streams) as process:
                yield process

    async def check_policy(self, reference: Reference, login: Login | None) -> None:
        """Enforce the host's signature policy, which the image proxy of older skopeo ignores.

        In those skopeo releases, only `skopeo copy` checks the policy. This method starts a copy
        that is set up to fail right after the check.
        """
        if await in_thread(self._accepts_anything):
            return
        with self._access(reference, login, "--src-") as (options, fds):
            arguments = ["copy", "--quiet", *options, "--", f"docker://{reference}", _NOWHERE]
            try:
                await self._skopeo(arguments, login, fds)
            except Unavailable as error:
                if not _POLICY_PASSED.match(str(error)):
                    raise

    def _accepts_anything(self) -> bool:
        own = self._home / ".config/containers/policy.json"
        try:
            policy = json.loads((own if own.exists() else _POLICY).read_bytes())
            scopes = [policy["default"], *policy.get("transports", {}).get("docker", {}).values()]
        except OSError, ValueError, LookupError, TypeError, AttributeError:
            return False  # Let skopeo check the policy and report the error.
        return all(each == [{"type": "insecureAcceptAnything"}] for each in scopes)

    async def unpack(
        self, work: Path, layer: LayerSource, lower: Sequence[Path], max_bytes: int
    ) -> None:
        """Unpack a layer in the directory `work`. Raises Unavailable or ArchiveTooLarge."""
        command = [sys.executable, "-P", "-s", "-X", "utf8", "-m", unpack.__name__]
        command += [self._programs["umoci"], layer.diff_id, str(max_bytes), *map(str, lower)]
        env = _inherited(_FOR_PYTHON) | {"PYTHONPATH": _python_path()}
        async with self._started(command, cwd=work, env=env) as process:
            _, errors = await process.communicate()
        if process.returncode == unpack.EXIT_TOO_LARGE:
            raise ArchiveTooLarge
        if process.returncode != 0:
            reason = error_summary(errors, None) or f"exit status {process.returncode}"
            raise Unavailable(f"cannot unpack layer {layer.blob.digest}: {reason}")

    @contextlib.contextmanager
    def _access(
        self, reference: Reference, login: Login | None, prefix: str
    ) -> Iterator[tuple[list[str], list[int]]]:
        """Yield skopeo's options for a registry, and the file descriptors to pass to skopeo."""
        arguments = []
        if is_loopback(reference.registry) or reference.registry in self._insecure:
            arguments.append(f"{prefix}tls-verify=false")
        if login is None:
            yield [f"{prefix}no-creds", *arguments], []
            return
        # Keep the auth file in memory, so that not even a crash leaves credentials on disk.
        with os.fdopen(fd := syscalls.memfd_create("authfile"), "wb") as file:
            os.fchmod(fd, 0o600)
            file.write(login.authfile())
            file.flush()
            yield [f"{prefix}authfile=/proc/self/fd/{fd}", *arguments], [fd]

    async def _skopeo(self, arguments: list[str], login: Login | None, fds: list[int]) -> bytes:
        async with self._started([self._programs["skopeo"], *arguments], pass_fds=fds) as process:
            output, errors = await process.communicate()
        if process.returncode != 0:
            reason = error_summary(errors, login) or f"exit status {process.returncode}"
            raise Unavailable(f"skopeo failed: {reason}")
        return output

    @contextlib.asynccontextmanager
    async def _started(
        self, command: list[str], **options: Any
    ) -> AsyncIterator[asyncio.subprocess.Process]:
        """Start a process that is killed when the `with` block ends or the agent dies."""
        home = str(self._home)
        defaults: dict[str, Any] = {
            "stdin": asyncio.subprocess.DEVNULL,
            "stdout": asyncio.subprocess.PIPE,
            "stderr": asyncio.subprocess.PIPE,
            "cwd": home,
            "env": _inherited(_INHERITED) | {"HOME": home, "XDG_RUNTIME_DIR": home},
        }
        process = await asyncio.create_subprocess_exec(
            *(self._programs["setpriv"], *_TETHER, str(os.getpid()), *command),
            umask=0o022,
            start_new_session=True,
            **defaults | options,
        )
        try:
            yield process
        finally:
            kill(process)
            await uninterrupted(process.communicate())


def kill(process: asyncio.subprocess.Process) -> None:
    """Send SIGKILL to a subprocess.

    `process.kill` is avoided because it can reap the child, which makes asyncio log a warning about
    an unknown child.
    """
    if process.returncode is None:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process.pid, signal.SIGKILL)


def _inherited(names: re.Pattern[str]) -> dict[str, str]:
    return {key: value for key, value in os.environ.items() if names.fullmatch(key)}


def _python_path() -> str:
    return os.pathsep.join(str(Path(each).absolute()) for each in sys.path)


def error_summary(stderr: bytes, login: Login | None) -> str:
    """Reduce a tool's stderr to one short, printable line without credentials.

    The output is untrusted, because it may quote a registry or an image.
    """
    text = stderr.decode(errors="replace").strip().removeprefix("⨯")
    if match := re.search(r'level=fatal msg="(.*)"', text):
        text = re.sub(r'\\(["\\])', r"\1", match[1])
    # Drop a misleading prefix that `skopeo inspect` adds even to network errors.
    text = re.sub(r'^Error parsing image name "\S+": ', "", text)
    if login is not None:
        text = login.redact(text)
    if len(text) > _MAX_ERROR:
        # Cut out the middle, because Go programs put the root cause at the end of an error.
        text = f"{text[: _MAX_ERROR // 2]}…{text[-_MAX_ERROR // 2 :]}"
    return "".join(each if each.isprintable() else " " for each in text).strip()


def _find(tool: str) -> str:
    if (path := find_tool(tool)) is None:
        raise Unavailable(
            f"images need {tool}, which is not on the agent's PATH; "
            f"{install_advice(tool, dnf=uses_dnf())}"
        )
    return path
