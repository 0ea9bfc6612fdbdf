"""Main loop of a standalone tracker that serves clients over HTTP."""

from __future__ import annotations

import signal
import threading
from pathlib import Path
from types import FrameType
from typing import Final

from frameworks.mapreduce.tracker.access import TrackerAccess
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.service import Server
from frameworks.mapreduce.tracker.tracker import Tracker
from mesos_py.base.atomic_files import write_atomically
from mesos_py.security.exposure import export_insecure
from mesos_py.telemetry import logs

log = logs.get("mapreduce.tracker")

_POLL_S: Final = 0.5


def serve(
    options: TrackerOptions,
    *,
    ip: str = "127.0.0.1",
    port: int = 0,
    port_file: Path | None = None,
    access: TrackerAccess | None = None,
) -> None:
    """Run a tracker until SIGTERM or SIGINT. Call this from the main thread.

    On exit, tasks keep running for a successor; an idle tracker without `standby` tears down the
    framework. `port_file` is written once the port is bound, even on a standby. Raises PortInUse,
    InvalidValue if `access` protects less than the cluster does, or the tracker's fatal error.
    """
    access = access or TrackerAccess()
    access.check(options.identity)
    access.exposure.check(ip)
    export_insecure(access.exposure.flags)
    if (warning := access.exposure.warning(ip)) is not None:
        log.warning(warning)
    stopped = threading.Event()
    before = {number: signal.getsignal(number) for number in (signal.SIGTERM, signal.SIGINT)}

    def stop(number: int, frame: FrameType | None) -> None:
        stopped.set()

    tracker = Tracker(options)
    server = Server(tracker, access)
    try:
        for number in before:
            signal.signal(number, stop)
        tracker.start()
        bound = server.start(ip, port)
        if port_file is not None:
            write_atomically(port_file, str(bound))
        while not stopped.is_set() and not tracker.join(0):
            stopped.wait(_POLL_S)
    finally:
        server.close()
        tracker.stop(end=not options.standby and tracker.is_idle)
        for number, handler in before.items():
            signal.signal(number, handler)
        log.info("tracker stopped")
