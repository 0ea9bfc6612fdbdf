"""The warden process, which starts and reaps an agent's tasks.

Each agent runs one, as `python -m agent.containers.warden`. As the parent and subreaper of all
tasks, it gets their wait status and their orphans. It outlives the agent while any task runs, and
reports exits to the next agent. See docs/internals/decisions/0002-warden.md.

It is single-threaded and must stay small, so it may only depend on the standard library.
"""

from __future__ import annotations

import contextlib
import enum
import gc
import os
import selectors
import signal
import socket
import sys
import time
from collections import deque
from collections.abc import Callable
from typing import Any, Final, cast

from agent.containers.os_level.processes import (
    OOM_SCORE,
    UNSURE_RETRY_S,
    Processes,
    become_subreaper,
    lose_protection,
)
from agent.containers.os_level.sandbox import opened
from agent.containers.os_level.spawn import Spawner, StartError, StartRequest
from agent.containers.warden import protocol
from agent.containers.warden.probes import Probes

# Maximum reply delay while more starts are queued.
_ANSWER_EVERY_S: Final = 0.008
# Timeout for killed processes on shutdown, since one may be stuck in the kernel.
_END_S: Final = 30
# Retry interval if the results file cannot be written.
_LEAVE_AGAIN_S: Final = 1.0


class OnAgentLoss(enum.Enum):
    """What to do when the agent's end of the socket closes."""

    KILL = "kill"  # kill all containers and exit
    WAIT = "wait"  # keep containers running until an agent reconnects


class Warden:
    """The warden's event loop, which serves one agent connection at a time."""

    def __init__(
        self,
        link: socket.socket,
        work_dir: str,
        on_agent_loss: OnAgentLoss,
        recovery_timeout_s: float,
    ) -> None:
        self._first_link = link
        self._link: socket.socket | None = None
        self._work_dir = work_dir
        self._on_agent_loss = on_agent_loss
        self._recovery_timeout_s = recovery_timeout_s
        # Deadline at which containers are killed if no agent has reconnected.
        self._give_up_s: float | None = None
        # Earliest time to retry saving the results.
        self._leave_s = 0.0
        self._unpacker = protocol.Unpacker()
        self._spawner = Spawner(work_dir)
        self._processes = Processes()
        # Queued starts. A signal cancels one by removing its id from `_waiting`.
        self._starts: deque[StartRequest] = deque()
        self._waiting: set[str] = set()
        # Exit and failure messages that the agent has not checkpointed yet.
        self._results: dict[str, list[Any]] = {}
        # Exits to report once the container's nested containers have exited too.
        self._delayed: dict[str, int | None] = {}
        self._answers: list[list[Any]] = []
        self._unsent = b""
        self._answered_s = 0.0
        self._listener: socket.socket | None = None
        self._selector = selectors.DefaultSelector()
        self._probes = Probes(self._spawner, self._selector)
        self._over = False

    def run(self) -> None:
        """Serve until no containers are running and no agent is connected."""
        woken, waker = socket.socketpair()
        for each in (woken, waker):
            each.setblocking(False)
        signal.set_wakeup_fd(waker.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        # Each selector key's data is its callback.
        self._selector.register(woken, selectors.EVENT_READ, lambda _: self._woken(woken))
        self._take_link(self._first_link)
        if self._on_agent_loss is OnAgentLoss.WAIT:
            self._listener = _listening(self._work_dir)
            self._selector.register(self._listener, selectors.EVENT_READ, self._accept)
        while not self._over:
            for key, mask in self._selector.select(self._pause_s()):
                key.data(mask)
            if self._processes.unsure:
                self._reap()
            self._kill_probes(self._probes.overdue())
            if self._starts:
                self._start(self._starts.popleft())
            if self._link is not None:
                self._answer()
            elif not len(self._processes):
                if time.monotonic() >= self._leave_s:
                    self._leave_word()
            elif self._give_up_s is not None and time.monotonic() >= self._give_up_s:
                self._give_up()

    def _woken(self, woken: socket.socket) -> None:
        woken.recv(4096)
        self._reap()

    def _answer(self) -> None:
        late = time.monotonic() - self._answered_s > _ANSWER_EVERY_S
        if self._answers and (not self._starts or late):
            self._unsent += protocol.pack(self._answers)
            self._answers.clear()
        if self._unsent:
            self._send()

    def _pause_s(self) -> float | None:
        """Return the select timeout in seconds, or None to wait indefinitely."""
        if self._starts:
            return 0
        if self._processes.unsure:
            return UNSURE_RETRY_S
        if self._link is None and not len(self._processes):
            return max(0.0, self._leave_s - time.monotonic())
        pauses = [self._probes.pause_s()]
        if self._give_up_s is not None:
            pauses.append(max(0.0, self._give_up_s - time.monotonic()))
        return min((each for each in pauses if each is not None), default=None)

    # --- Agent connection ------------------------------------------------------------------------

    def _take_link(self, link: socket.socket) -> None:
        link.setblocking(False)
        self._link = link
        self._selector.register(link, selectors.EVENT_READ, self._hear)

    def _accept(self, _mask: int) -> None:
        """Accept a new agent. It holds the work directory lock, so the previous one is gone."""
        assert self._listener is not None
        try:
            link, _ = self._listener.accept()
        except OSError:
            return  # the client already disconnected
        if self._link is not None:
            self._lose(self._link)
        self._give_up_s = None
        self._take_link(link)
        running = self._processes.running()
        self._answers = [["have", *each] for each in running if each[0] not in self._probes]
        self._answers.extend(self._results.values())
        self._answers.append(["ready", protocol.VERSION])

    def _agent_is_gone(self) -> None:
        if self._on_agent_loss is OnAgentLoss.KILL:
            signal.alarm(_END_S)
            self._processes.kill_all()
            self._close()
        elif self._link is not None:
            self._lose(self._link)

    def _lose(self, link: socket.socket) -> None:
        self._selector.unregister(link)
        link.close()
        self._link = None
        self._unpacker = protocol.Unpacker()
        self._unsent = b""
        # The next agent gets the pending results again.
        self._answers.clear()
        self._kill_probes(self._probes.all())
        for container_id, status in self._delayed.items():
            self._results[container_id] = ["ended", container_id, status]
        self._delayed.clear()
        for container_id in self._waiting:
            failed = ["failed", container_id, "the agent exited before the container was started"]
            self._results[container_id] = failed
        self._waiting.clear()
        self._starts.clear()
        self._give_up_s = time.monotonic() + self._recovery_timeout_s
        # Do not hold the agent's terminal or log file open.
        null = os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
        os.dup2(null, 1)
        os.dup2(null, 2)
        os.close(null)

    def _give_up(self) -> None:
        """Kill all containers because no agent reconnected within the recovery timeout."""
        self._give_up_s = None
        for container_id, _ in self._processes.running():
            self._processes.signal(container_id, signal.SIGKILL)

    def _close(self) -> None:
        self._over = True
        if self._listener is not None:
            _unlink_socket(self._work_dir)

    def _leave_word(self) -> None:
        """Save pending results for the next agent, then stop the event loop."""
        if self._results:
            try:
                self._write_results()
            except FileNotFoundError:
                # The work directory was removed, so no agent will need the results.
                pass
            except OSError:
                # The disk may be full. Stay available to a new agent and retry later.
                self._leave_s = time.monotonic() + _LEAVE_AGAIN_S
                return
        self._close()

    def _write_results(self) -> None:
        with opened(self._work_dir) as root:
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC | os.O_NOFOLLOW
            name = f"{protocol.ENDS_NAME}.new"
            fd = os.open(name, flags, 0o600, dir_fd=root)
            with os.fdopen(fd, "wb") as file:
                file.write(protocol.pack(self._results.values()))
            os.rename(name, protocol.ENDS_NAME, src_dir_fd=root, dst_dir_fd=root)

    def _hear(self, mask: int) -> None:
        if mask & selectors.EVENT_READ and not self._receive():
            self._agent_is_gone()

    def _receive(self) -> bool:
        assert self._link is not None
        try:
            data = self._link.recv(1 << 20)
        except BlockingIOError:
            return True
        except ConnectionError:
            return False
        for message in self._unpacker.feed(data):
            if message[0] == "start":
                request = cast(StartRequest, message[1])
                self._starts.append(request)
                self._waiting.add(request["id"])
            elif message[0] == "probe":
                self._probe(cast(StartRequest, message[1]), *message[2])
            elif message[0] == "within":
                self._start_within(cast(StartRequest, message[1]), *message[2])
            elif message[0] == "signal":
                self._signal(message[1], message[2])
            elif message[0] == "forget":
                self._results.pop(message[1], None)
            elif message[0] == "on_agent_loss":
                self._on_agent_loss = OnAgentLoss(message[1])
                self._recovery_timeout_s = message[2]
            elif message[0] == "end":
                self._on_agent_loss = OnAgentLoss.KILL
        return bool(data)

    # ---- Containers ---------------------------------------------------------------

    def _signal(self, container_id: str, number: int) -> None:
        if container_id in self._waiting:
            # `_start` will skip the queued request.
            self._waiting.discard(container_id)
            self._result(["failed", container_id, "stopped before it was started"])
        else:
            # Nothing escalates to SIGKILL for nested containers, so their orphans get no grace.
            spare = container_id not in self._probes
            self._processes.signal(container_id, number, spare=spare)

    def _start(self, request: StartRequest) -> None:
        container_id = request["id"]
        if container_id not in self._waiting:
            return
        self._waiting.discard(container_id)
        try:
            pid = self._spawner.start(request)
        except StartError as error:
            self._result(["failed", container_id, str(error)])
        except Exception as error:
            # One bad request must not bring down the warden.
            text = f"{type(error).__name__}: {error}"
            self._result(["failed", container_id, text])
        else:
            self._processes.add(container_id, pid)
            self._probes.remember(request)
            self._answers.append(["started", container_id, pid])

    def _probe(self, request: StartRequest, container_id: str, limit_s: float) -> None:
        probe_id = request["id"]
        if probe_id in self._processes:
            # A probe from the previous agent run has not died yet.
            self._answers.append(
                ["unprobed", probe_id, "the previous process with this id is still running"]
            )
            return
        self._start_beside(probe_id, lambda: self._probes.start(request, container_id, limit_s))

    def _start_within(
        self, request: StartRequest, container_id: str, stdio: list[str] | None
    ) -> None:
        within_id = request["id"]
        if not self._processes.led(container_id):
            text = "the parent container has exited or was not started by this warden"
            self._answers.append(["unprobed", within_id, text])
        elif within_id in self._processes:
            self._answers.append(
                ["unprobed", within_id, "the previous process with this id is still running"]
            )
        else:
            start = self._probes.start_within
            self._start_beside(within_id, lambda: start(request, container_id, stdio))

    def _start_beside(self, probe_id: str, start: Callable[[], int]) -> None:
        try:
            pid = start()
        except StartError as error:
            self._answers.append(["probed", probe_id, [None, "", str(error)]])
        except Exception as error:
            # A warden problem such as EMFILE must not count as a failed check.
            text = f"{type(error).__name__}: {error}"
            self._answers.append(["unprobed", probe_id, text])
        else:
            self._processes.add(probe_id, pid)
            self._answers.append(["probing", probe_id, pid])

    def _kill_probes(self, probe_ids: list[str]) -> None:
        for probe_id in probe_ids:
            self._processes.signal(probe_id, signal.SIGKILL)

    def _reap(self) -> None:
        for container_id, status in self._processes.reap():
            if container_id not in self._probes:
                self._kill_probes(self._probes.forget(container_id))
                if self._link is not None and self._probes.within(container_id):
                    self._delayed[container_id] = status
                else:
                    self._result(["ended", container_id, status])
                continue
            beside = self._probes.container_of(container_id)
            output, why = self._probes.ended(container_id)
            if self._link is not None:
                self._answers.append(["probed", container_id, [status, output, why]])
            if beside in self._delayed and not self._probes.within(beside):
                self._result(["ended", beside, self._delayed.pop(beside)])

    def _result(self, answer: list[Any]) -> None:
        self._results[answer[1]] = answer
        if self._link is not None:
            self._answers.append(answer)

    def _send(self) -> None:
        assert self._link is not None
        try:
            sent = self._link.send(self._unsent)
        except BlockingIOError:
            sent = 0
        except ConnectionError:
            return  # the next read detects the disconnect
        self._unsent = self._unsent[sent:]
        self._answered_s = time.monotonic()
        events = selectors.EVENT_READ | (selectors.EVENT_WRITE if self._unsent else 0)
        self._selector.modify(self._link, events, self._hear)


def _listening(work_dir: str) -> socket.socket:
    """Create the listening socket for the next agent, accessible only to the agent's user."""
    _unlink_socket(work_dir)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    before = os.umask(0o177)
    try:
        with opened(work_dir) as root:
            # Bind through the descriptor, because the full path may not fit in sun_path.
            listener.bind(f"/proc/self/fd/{root}/{protocol.SOCKET_NAME}")
    finally:
        os.umask(before)
    listener.listen(4)
    listener.setblocking(False)
    return listener


def _unlink_socket(work_dir: str) -> None:
    with contextlib.suppress(FileNotFoundError), opened(work_dir) as root:
        os.unlink(protocol.SOCKET_NAME, dir_fd=root)


def main() -> None:
    """Run the warden.

    The command-line arguments are the socket descriptor, the work directory, an OnAgentLoss value
    and the recovery timeout in seconds.
    """
    link_fd, work_dir, on_agent_loss, recovery_timeout_s = sys.argv[1:]
    # Survive signals sent to a whole group. Only the agent connection ends the warden.
    for each in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
        signal.signal(each, signal.SIG_IGN)
    os.umask(0o022)
    os.chdir("/")
    become_subreaper()
    lose_protection(OOM_SCORE)
    link = socket.socket(fileno=int(link_fd))
    link.set_inheritable(False)
    timeout_s = float(recovery_timeout_s)
    warden = Warden(link, work_dir, OnAgentLoss(on_agent_loss), timeout_s)
    # The warden creates no reference cycles, and a frozen heap is cheaper to fork.
    gc.collect()
    gc.freeze()
    gc.disable()
    warden.run()
