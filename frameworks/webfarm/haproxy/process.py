"""Management of the HAProxy process and its admin socket."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
from pathlib import Path
from typing import Final

from frameworks.runtime.private_files import create_log
from frameworks.webfarm.core import haproxy as text
from frameworks.webfarm.core.balancer import Reading
from frameworks.webfarm.core.haproxy import Front
from mesos_py.base import syscalls
from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import Conflict, InternalError, MesosPyError, PortInUse, Unavailable
from mesos_py.telemetry import logs

log = logs.get("webfarm.haproxy")

CONFIG_FILE: Final = "haproxy.cfg"
LOG_FILE: Final = "haproxy.log"
PROGRAM: Final = "haproxy"
REQUEST_TIMEOUT_S: Final = 5.0
START_S: Final = 15.0
POLL_INTERVAL_S: Final = 0.02


class Haproxy:
    """A `Balancer` that runs HAProxy with its files and socket in one directory.

    HAProxy runs in its own session and outlives the wrapper. The next wrapper for the directory
    adopts it. Only `close` stops it.
    """

    def __init__(self, directory: Path, front: Front) -> None:
        self._directory = directory
        self._config = front
        self._process: subprocess.Popen[bytes] | None = None
        # A pidfd for the running HAProxy, closed when it exits.
        self._pidfd: int | None = None

    # --- Lifecycle -------------------------------------------------------------------------------

    async def start(self) -> bool:
        """Start HAProxy, or adopt a running one and return True.

        Raises PortInUse if it cannot bind, Conflict if it is running with a different
        configuration, and Unavailable if it is too old or fails to start.
        """
        wanted = text.configuration(self._config)
        config = self._directory / CONFIG_FILE
        if (pid := await self._pid()) is not None:
            if config.read_text() != wanted:
                raise Conflict(
                    f"haproxy (pid {pid}) is running with a different configuration: stop it "
                    f"first (webfarm down) or use options that match {config}"
                )
            self._watch(pid)
            # The log of an adopted process may have wider permissions.
            with contextlib.suppress(OSError):
                (self._directory / LOG_FILE).chmod(0o600)
            return True
        program = await _supported_program()
        write_atomically(config, wanted)
        (self._directory / text.STATE_FILE).touch()
        self._launch(program)
        await self._until_ready()
        return False

    async def is_running(self) -> bool:
        """Return whether HAProxy runs in this directory with this configuration."""
        config = self._directory / CONFIG_FILE
        running = await self._pid() is not None
        return running and config.read_text() == text.configuration(self._config)

    async def died(self) -> None:
        if self._pidfd is None:
            return
        ended = asyncio.Event()
        loop = asyncio.get_running_loop()
        loop.add_reader(self._pidfd, ended.set)
        try:
            await ended.wait()
        finally:
            loop.remove_reader(self._pidfd)
        self._reap()

    async def close(self) -> None:
        """Stop HAProxy gracefully with SIGUSR1, giving open sessions `close_s` to finish."""
        # A later farm in this directory must not inherit these servers.
        (self._directory / text.STATE_FILE).unlink(missing_ok=True)
        if (pid := await self._pid()) is None:
            return
        self._watch(pid)
        assert self._pidfd is not None
        syscalls.pidfd_send_signal(self._pidfd, signal.SIGUSR1)
        try:
            async with asyncio.timeout(self._config.close_s + REQUEST_TIMEOUT_S):
                await self.died()
        except TimeoutError:
            syscalls.pidfd_send_signal(self._pidfd, signal.SIGKILL)
            await self.died()

    def leave(self) -> None:
        """Release the process handles and leave HAProxy running."""
        if self._pidfd is not None:
            os.close(self._pidfd)
            self._pidfd = None
        if self._process is not None:
            # Prevent Popen from reaping or warning about the running child.
            self._process.returncode = 0
            self._process = None

    def _launch(self, program: str) -> None:
        with create_log(self._directory / LOG_FILE) as log_file:
            self._process = subprocess.Popen(
                [program, "-db", "-f", CONFIG_FILE],
                cwd=self._directory,
                stdin=subprocess.DEVNULL,
                stdout=log_file,
                stderr=log_file,
                start_new_session=True,
            )
        log.info("haproxy started", pid=self._process.pid, port=self._config.port)

    async def _until_ready(self) -> None:
        assert self._process is not None
        pid = self._process.pid
        try:
            async with asyncio.timeout(START_S):
                while await self._pid() != pid:
                    if self._process.poll() is not None:
                        raise self._startup_error()
                    await asyncio.sleep(POLL_INTERVAL_S)
        except TimeoutError:
            self._process.kill()
            self._process.wait()
            raise Unavailable(f"haproxy did not respond within {START_S:g} s") from None
        self._watch(pid)

    def _startup_error(self) -> MesosPyError:
        output = (self._directory / LOG_FILE).read_text(errors="replace")
        # Only [ALERT] lines give the cause; the others list versions and paths.
        alerts = [line.split(" : ", 1)[-1] for line in output.splitlines() if "[ALERT]" in line]
        if any("cannot bind" in alert for alert in alerts):
            return PortInUse(f"haproxy cannot listen on port {self._config.port}: {alerts[0]}")
        return Unavailable(f"haproxy exited during start-up: {'; '.join(alerts) or output[-500:]}")

    def _watch(self, pid: int) -> None:
        if self._pidfd is not None:
            return
        try:
            self._pidfd = syscalls.pidfd_open(pid)
        except ProcessLookupError as error:
            raise Unavailable(f"haproxy (pid {pid}) has exited") from error

    def _reap(self) -> None:
        if self._pidfd is not None:
            os.close(self._pidfd)
            self._pidfd = None
        if self._process is not None:
            self._process.wait()
            self._process = None

    async def _pid(self) -> int | None:
        """Return the pid of the HAProxy behind the admin socket, or None if none responds."""
        try:
            info = await self._request("show info")
        except Unavailable:
            return None
        for line in info.splitlines():
            if line.startswith("Pid: "):
                return int(line.removeprefix("Pid: "))
        raise InternalError(f"haproxy reported no pid: {info[:80]!r}")

    # ---- Servers -----------------------------------------------------------------

    async def read(self) -> Reading:
        stat = await self._request("show stat")
        servers = await self._request(f"show servers state {text.BACKEND}")
        info = await self._request("show info")
        return text.parse_reading(stat, servers, info)

    async def put(self, slot: str, address: str, port: int) -> None:
        await self._execute(text.assign_commands(slot, address, port))

    async def open(self, slot: str) -> None:
        await self._execute(text.state_commands(slot, "ready"))

    async def hold(self, slot: str) -> None:
        await self._execute(text.state_commands(slot, "drain"))

    async def free(self, slot: str) -> None:
        await self._execute(text.state_commands(slot, "maint"))

    async def _execute(self, commands: list[str]) -> None:
        if error := text.parse_error(await self._request("; ".join(commands))):
            raise InternalError(f"haproxy rejected {commands[0]!r}: {error}")
        # Save the slots so that a restarted HAProxy restores them.
        servers = await self._request("show servers state")
        if text.parse_slots(servers):
            write_atomically(self._directory / text.STATE_FILE, servers)

    async def _request(self, command: str) -> str:
        """Send a command to the admin socket and return the response. Raises Unavailable."""
        try:
            async with asyncio.timeout(REQUEST_TIMEOUT_S):
                reader, writer = await self._connect()
                try:
                    writer.write(f"{command}\n".encode())
                    return (await reader.read(-1)).decode(errors="replace")
                finally:
                    writer.close()
                    with contextlib.suppress(OSError):
                        await writer.wait_closed()
        except (OSError, TimeoutError) as error:
            raise Unavailable(f"haproxy is not responding: {str(error) or 'timed out'}") from error

    async def _connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        # Connect through /proc/self/fd to avoid the 108-byte limit on socket paths.
        directory = os.open(self._directory, os.O_PATH | os.O_DIRECTORY)
        try:
            return await asyncio.open_unix_connection(
                f"/proc/self/fd/{directory}/{text.SOCKET_FILE}", limit=2**22
            )
        finally:
            os.close(directory)


async def _supported_program() -> str:
    """Return HAProxy's path. Raises Unavailable if it is missing, does not run or is too old."""
    program = shutil.which(PROGRAM, path=f"{os.environ.get('PATH', '')}:/usr/sbin:/sbin")
    if program is None:
        raise Unavailable(f"{PROGRAM} is not installed here (Debian: apt install haproxy)")
    try:
        done = await asyncio.to_thread(
            subprocess.run, [program, "-v"], capture_output=True, timeout=START_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise Unavailable(f"{program} -v failed: {error}") from error
    text.check_version(done.stdout.decode(errors="replace"))
    return program
