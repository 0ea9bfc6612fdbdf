"""The warden process, which starts and reaps an agent's tasks.

Each agent runs one, as `python -m agent.containers.warden`. As the parent and subreaper of all
tasks, it gets their wait status and their orphans. It outlives the agent while any task runs, and
reports exits to the next agent. It also copies the output of tasks from their pipes to their logs,
and signals the processes of stopping tasks, parents first.
See docs/internals/decisions/0002-warden.md.

The warden is single-threaded and must stay small, so it may only depend on the standard library and
a few small modules of `mesos_py`.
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

from agent.containers.warden import protocol
from agent.containers.warden.probes import Probes
from agent.os_level.log_pipes import LogPipes
from agent.os_level.output_filters import report_killed_filter, spare_filters
from agent.os_level.processes import OOM_SCORE, ChooseVictims, Processes, reset_oom_score
from agent.os_level.sandbox import open_root
from agent.os_level.signalling.ordered_stops import Order, OrderedStops
from agent.os_level.signalling.targets import Target, send_quietly
from agent.os_level.spawn import Spawner, StartError, StartRequest, for_joining
from mesos_py.base.consumption import UNMEASURED, Consumption
from mesos_py.base.prctl import become_subreaper

# Maximum reply delay while more starts are queued.
_REPLY_INTERVAL_S: Final = 0.008
# Timeout for killed processes on shutdown, since one may be stuck in the kernel.
_SHUTDOWN_TIMEOUT_S: Final = 30
# Retry interval if the results file cannot be written.
_SAVE_RETRY_S: Final = 1.0
# How often a warden without an agent checks that an agent could still connect.
_SOCKET_CHECK_S: Final = 0.5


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
        self._recovery_deadline_s: float | None = None
        # Earliest time to retry saving the results.
        self._next_save_s = 0.0
        self._unpacker = protocol.Unpacker()
        self._log_pipes = LogPipes(work_dir, self._on_stall)
        self._spawner = Spawner(work_dir, log_pipes=self._log_pipes)
        self._processes = Processes(sparing=self._sparing)
        # The running containers that have a terminal.
        self._on_terminals: set[str] = set()
        # Queued starts. A signal cancels one by removing its id from `_waiting`.
        self._starts: deque[StartRequest] = deque()
        self._waiting: set[str] = set()
        # Exit and failure messages that the agent has not checkpointed yet.
        self._results: dict[str, list[Any]] = {}
        # What each container's reaped processes have used, until the container is forgotten.
        self._used: dict[str, Consumption] = {}
        # Exits to report once the container's nested containers have exited too.
        self._delayed: dict[str, int | None] = {}
        self._replies: list[list[Any]] = []
        self._unsent = b""
        self._replied_s = 0.0
        self._listener: socket.socket | None = None
        # A descriptor of the listener's file, which stays valid if the work directory is moved.
        self._socket_file: int | None = None
        self._selector = selectors.DefaultSelector()
        self._probes = Probes(self._spawner, self._selector)
        self._stops = OrderedStops(self._on_signalled)
        # The exit statuses of containers whose main process exited during a graceful stop. Each
        # status is held back until `_stops` finds that the container's other processes have exited
        # too.
        self._outlived: dict[str, int | None] = {}
        self._done = False

    def run(self) -> None:
        """Serve until no containers are running, and no agent is connected."""
        woken, waker = socket.socketpair()
        for each in (woken, waker):
            each.setblocking(False)
        signal.set_wakeup_fd(waker.fileno(), warn_on_full_buffer=False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        # Each selector key's data is its callback.
        self._selector.register(woken, selectors.EVENT_READ, lambda _: self._woken(woken))
        self._selector.register(
            self._log_pipes, selectors.EVENT_READ, lambda _: self._log_pipes.copy()
        )
        self._set_link(self._first_link)
        if self._on_agent_loss is OnAgentLoss.WAIT:
            self._listener = _listen(self._work_dir)
            with open_root(self._work_dir) as root:
                self._socket_file = os.open(protocol.SOCKET_NAME, os.O_PATH, dir_fd=root)
                with contextlib.suppress(FileNotFoundError):
                    # The descriptor stays open for `census` to find.
                    os.open(protocol.LOCK_NAME, os.O_PATH, dir_fd=root)
            self._selector.register(self._listener, selectors.EVENT_READ, self._accept)
        while not self._done:
            for key, mask in self._selector.select(self._select_timeout_s()):
                key.data(mask)
            if self._processes.rescan_s is not None:
                self._reap()
            self._kill_probes(self._probes.overdue())
            self._advance_stops()
            if self._starts:
                self._start(self._starts.popleft())
            if self._link is not None:
                self._flush_replies()
            elif self._is_idle():
                if time.monotonic() >= self._next_save_s:
                    self._save_and_exit()
            elif self._recovery_deadline_s is not None and (
                time.monotonic() >= self._recovery_deadline_s or self._is_socket_deleted()
            ):
                self._on_recovery_timeout()

    def _is_socket_deleted(self) -> bool:
        """Return whether the work directory was wiped, so that no agent can recover the tasks.

        The next agent then registers under a new ID, and the tasks run again. They must not also
        keep running here.
        """
        return self._socket_file is not None and not os.fstat(self._socket_file).st_nlink

    def _advance_stops(self) -> None:
        self._stops.advance()
        for container_id in [each for each in self._outlived if each not in self._stops]:
            self._on_exit(container_id, self._outlived.pop(container_id))

    def _on_signalled(self, container_id: str, text: str) -> None:
        if self._link is not None:
            self._replies.append(["signalled", container_id, text])

    def _on_stall(self, container_id: str) -> None:
        if self._link is not None:
            self._replies.append(["stalled", container_id, ""])

    def _is_idle(self) -> bool:
        # Docker containers are not in `_processes`, so also check whether the warden still has to
        # stop one.
        return not (len(self._processes) or len(self._stops) or self._log_pipes.has_unwritten)

    def _woken(self, woken: socket.socket) -> None:
        woken.recv(4096)
        self._reap()

    def _flush_replies(self) -> None:
        late = time.monotonic() - self._replied_s > _REPLY_INTERVAL_S
        if self._replies and (not self._starts or late):
            self._unsent += protocol.pack(self._replies)
            self._replies.clear()
        if self._unsent:
            self._send()

    def _select_timeout_s(self) -> float | None:
        """Return the select timeout in seconds, or None to wait indefinitely."""
        if self._starts:
            return 0
        if self._link is None and self._is_idle():
            return max(0.0, self._next_save_s - time.monotonic())
        pauses = [self._probes.pause_s(), self._stops.wait_s(), self._processes.rescan_s]
        if self._recovery_deadline_s is not None:
            pauses += [max(0.0, self._recovery_deadline_s - time.monotonic()), _SOCKET_CHECK_S]
        return min((each for each in pauses if each is not None), default=None)

    # --- Agent connection ------------------------------------------------------------------------

    def _set_link(self, link: socket.socket) -> None:
        link.setblocking(False)
        self._link = link
        self._selector.register(link, selectors.EVENT_READ, self._on_link_ready)

    def _accept(self, _mask: int) -> None:
        """Accept a new agent. It holds the work directory lock, so the previous one is gone."""
        assert self._listener is not None
        try:
            link, _ = self._listener.accept()
        except OSError:
            return  # the client already disconnected
        if self._link is not None:
            self._drop_link(self._link)
        self._recovery_deadline_s = None
        self._set_link(link)
        running = self._processes.running()
        self._replies = [["have", *each] for each in running if each[0] not in self._probes]
        self._replies.extend(self._with_usage(*self._results.values()))
        self._replies.append(["ready", protocol.VERSION])

    def _on_agent_lost(self) -> None:
        if self._on_agent_loss is OnAgentLoss.KILL:
            signal.alarm(_SHUTDOWN_TIMEOUT_S)
            self._processes.kill_all()
            self._stops.end_all()
            self._close()
        elif self._link is not None:
            self._drop_link(self._link)

    def _drop_link(self, link: socket.socket) -> None:
        self._selector.unregister(link)
        link.close()
        self._link = None
        self._unpacker = protocol.Unpacker()
        self._unsent = b""
        # The next agent gets the pending results again.
        self._replies.clear()
        self._kill_probes(self._probes.all())
        for container_id, status in (self._delayed | self._outlived).items():
            self._result(["ended", container_id, status])
        self._delayed.clear()
        self._outlived.clear()
        for container_id in self._waiting:
            failed = ["failed", container_id, protocol.AGENT_EXITED]
            self._results[container_id] = failed
        self._waiting.clear()
        self._starts.clear()
        self._recovery_deadline_s = time.monotonic() + self._recovery_timeout_s
        # Do not hold the agent's terminal or log file open.
        null = os.open("/dev/null", os.O_RDWR | os.O_CLOEXEC)
        os.dup2(null, 1)
        os.dup2(null, 2)
        os.close(null)

    def _on_recovery_timeout(self) -> None:
        """Kill all containers because no agent has reconnected in time, or none can."""
        self._recovery_deadline_s = None
        for container_id, _ in self._processes.running():
            self._processes.signal(container_id, signal.SIGKILL)
        self._stops.end_all()

    def _close(self) -> None:
        self._done = True
        self._log_pipes.finish_all()
        # After a wipe, the name may belong to the socket of the next agent's warden.
        if self._listener is not None and not self._is_socket_deleted():
            _unlink_socket(self._work_dir)

    def _save_and_exit(self) -> None:
        """Save pending results for the next agent, then stop the event loop."""
        if self._results and not self._is_socket_deleted():
            try:
                self._write_results()
            except FileNotFoundError:
                # The work directory was removed, so no agent will need the results.
                pass
            except OSError:
                # The disk may be full. Stay available to a new agent and retry later.
                self._next_save_s = time.monotonic() + _SAVE_RETRY_S
                return
        self._close()

    def _write_results(self) -> None:
        with open_root(self._work_dir) as root:
            flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC | os.O_NOFOLLOW
            name = f"{protocol.ENDS_NAME}.new"
            fd = os.open(name, flags, 0o600, dir_fd=root)
            with os.fdopen(fd, "wb") as file:
                header = ["format", protocol.ENDS_FORMAT]
                file.write(protocol.pack([header, *self._with_usage(*self._results.values())]))
            os.rename(name, protocol.ENDS_NAME, src_dir_fd=root, dst_dir_fd=root)

    def _on_link_ready(self, mask: int) -> None:
        if mask & selectors.EVENT_READ and not self._receive():
            self._on_agent_lost()

    def _receive(self) -> bool:
        assert self._link is not None
        try:
            data = self._link.recv(1 << 20)
        except BlockingIOError:
            return True
        except ConnectionError:
            return False
        for message in self._unpacker.feed(data):
            self._handle(message)
        return bool(data)

    def _handle(self, message: list[Any]) -> None:
        if message[0] == "start":
            request = cast(StartRequest, message[1])
            self._starts.append(request)
            self._waiting.add(request["id"])
        elif message[0] == "probe":
            self._probe(cast(StartRequest, message[1]), *message[2])
        elif message[0] == "within":
            self._start_nested(cast(StartRequest, message[1]), *message[2])
        elif message[0] == "end_input":
            self._probes.end_input(message[1])
        elif message[0] == "signal":
            self._signal(message[1], message[2])
        elif message[0] == "stop":
            (number, *where), (mode, grace_s) = message[2:4]
            self._processes.spare(message[1])
            leaders = frozenset(map(self._processes.pid_of, self._probes.all()))
            order = Order(number, mode, grace_s, leaders)
            self._stops.begin(Target(message[1], *where), order)
        elif message[0] == "forget":
            self._results.pop(message[1], None)
            self._used.pop(message[1], None)
        elif message[0] == "on_agent_loss":
            self._on_agent_loss = OnAgentLoss(message[1])
            self._recovery_timeout_s = message[2]
        elif message[0] == "end":
            self._on_agent_loss = OnAgentLoss.KILL

    # ---- Containers ---------------------------------------------------------------

    def _signal(self, container_id: str, number: int) -> None:
        if container_id in self._waiting:
            # `_start` will skip the queued request.
            self._waiting.discard(container_id)
            self._result(["failed", container_id, "stopped before it was started"])
        else:
            # Nothing escalates to SIGKILL for nested containers, so their orphans get no grace.
            spare = container_id not in self._probes
            if number == signal.SIGKILL and container_id not in self._on_terminals:
                for each in self._stops.unfinished_filters(container_id)[:1]:
                    report_killed_filter(self._work_dir, container_id, each.pid)
            self._processes.signal(container_id, number, spare=spare)
            if number == signal.SIGKILL:
                for each in self._stops.survivors(container_id):
                    send_quietly(each, signal.SIGKILL)
                self._stops.end(container_id)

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
            self._used[container_id] = UNMEASURED
            if "tty" in request:
                self._on_terminals.add(container_id)
            self._probes.remember(for_joining(request, pid))
            self._replies.append(["started", container_id, pid])

    def _probe(self, request: StartRequest, container_id: str, limit_s: float) -> None:
        probe_id = request["id"]
        if probe_id in self._processes:
            # A probe from the previous agent run has not died yet.
            self._replies.append(
                ["unprobed", probe_id, "the previous process with this id is still running"]
            )
            return
        self._start_auxiliary(probe_id, lambda: self._probes.start(request, container_id, limit_s))

    def _start_nested(
        self, request: StartRequest, container_id: str, stdio: list[str] | None
    ) -> None:
        nested_id = request["id"]
        if not self._processes.leader_alive(container_id):
            text = (
                "the parent container has exited or was not started by this warden; if the task "
                "is still running, start it again, for a service with `mesos-py job restart`"
            )
            self._replies.append(["unprobed", nested_id, text])
        elif nested_id in self._processes:
            self._replies.append(
                ["unprobed", nested_id, "the previous process with this id is still running"]
            )
        else:
            start = self._probes.start_nested
            self._start_auxiliary(nested_id, lambda: start(request, container_id, stdio))
            if request.get("keeps_orphans"):
                self._processes.pass_orphans(nested_id, container_id)

    def _start_auxiliary(self, probe_id: str, start: Callable[[], int]) -> None:
        try:
            pid = start()
        except StartError as error:
            self._replies.append(["probed", probe_id, [None, "", str(error)]])
        except Exception as error:
            # A warden problem such as EMFILE must not count as a failed check.
            text = f"{type(error).__name__}: {error}"
            self._replies.append(["unprobed", probe_id, text])
        else:
            self._processes.add(probe_id, pid)
            self._replies.append(["probing", probe_id, pid])

    def _kill_probes(self, probe_ids: list[str]) -> None:
        for probe_id in probe_ids:
            self._processes.signal(probe_id, signal.SIGKILL)

    def _sparing(self, container_id: str) -> ChooseVictims:
        # A terminal closes with its command, so no filter could deliver anything.
        if container_id in self._on_terminals:
            return list
        return spare_filters(self._work_dir, container_id)

    def _reap(self) -> None:
        for container_id, status, used in self._processes.reap():
            is_probe = container_id in self._probes
            parent_id = self._probes.container_of(container_id) if is_probe else container_id
            if parent_id in self._used:
                self._used[parent_id] = self._used[parent_id].plus(used)
            if self._stops.survivors(container_id):
                self._outlived[container_id] = status
                continue
            if not is_probe:
                self._on_exit(container_id, status)
                continue
            output, reason = self._probes.ended(container_id)
            if self._link is not None:
                self._replies.append(["probed", container_id, [status, output, reason]])
            if parent_id in self._delayed and not self._probes.has_nested(parent_id):
                self._result(["ended", parent_id, self._delayed.pop(parent_id)])

    def _on_exit(self, container_id: str, status: int | None) -> None:
        self._stops.end(container_id)
        self._kill_probes(self._probes.forget(container_id))
        if self._link is not None and self._probes.has_nested(container_id):
            self._delayed[container_id] = status
        else:
            self._result(["ended", container_id, status])

    def _result(self, answer: list[Any]) -> None:
        self._log_pipes.finish(answer[1])
        self._on_terminals.discard(answer[1])
        self._results[answer[1]] = answer
        if self._link is not None:
            self._replies.extend(self._with_usage(answer))

    def _with_usage(self, *results: list[Any]) -> list[list[Any]]:
        # The usage comes first, so that the agent has it when it reports the exit.
        used = [["used", each[1], self._used[each[1]]] for each in results if each[1] in self._used]
        return [*used, *results]

    def _send(self) -> None:
        assert self._link is not None
        try:
            sent = self._link.send(self._unsent)
        except BlockingIOError:
            sent = 0
        except ConnectionError:
            return  # the next read detects the disconnect
        self._unsent = self._unsent[sent:]
        self._replied_s = time.monotonic()
        events = selectors.EVENT_READ | (selectors.EVENT_WRITE if self._unsent else 0)
        self._selector.modify(self._link, events, self._on_link_ready)


def _listen(work_dir: str) -> socket.socket:
    """Create the listening socket for the next agent, accessible only to the agent's user."""
    _unlink_socket(work_dir)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    before = os.umask(0o177)
    try:
        with open_root(work_dir) as root:
            # Bind through the descriptor, because the full path may not fit in sun_path.
            listener.bind(f"/proc/self/fd/{root}/{protocol.SOCKET_NAME}")
    finally:
        os.umask(before)
    listener.listen(4)
    listener.setblocking(False)
    return listener


def _unlink_socket(work_dir: str) -> None:
    with contextlib.suppress(FileNotFoundError), open_root(work_dir) as root:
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
    reset_oom_score(OOM_SCORE)
    link = socket.socket(fileno=int(link_fd))
    link.set_inheritable(False)
    timeout_s = float(recovery_timeout_s)
    warden = Warden(link, work_dir, OnAgentLoss(on_agent_loss), timeout_s)
    # The warden creates no reference cycles, and a frozen heap is cheaper to fork.
    gc.collect()
    gc.freeze()
    gc.disable()
    warden.run()
