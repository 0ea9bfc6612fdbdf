"""A child process that stores large batches, so that SQLite does not compete with scheduling.

The child holds no state. If it fails, the master stores the batch itself, which is safe even if
the child has committed it, because `store.add` keeps one row for each launch.
"""

from __future__ import annotations

import contextlib
import pickle
import socket
import subprocess
import sys
from pathlib import Path
from typing import Final, NamedTuple

from master.history import store
from master.history.rows import Row
from mesos_py.base.history_file import Db, connect_beside
from mesos_py.telemetry import logs
from mesos_py.version import VERSION

log = logs.get("master.history")

# Smaller batches are not worth a process.
MIN_ROWS: Final = 1000
TIMEOUT_S: Final = 10.0
# After a failure, the master stores this many large batches itself.
RETRY_BATCHES: Final = 15
_STORED: Final = b"1"


class Batch(NamedTuple):
    """Rows to add, and the arguments of `store.prune`."""

    rows: list[Row]
    limits: store.Limits
    wall_s: float
    elapsed_s: float

    def save(self, db: Db) -> None:
        store.add(db, self.rows)
        store.prune(db, self.limits, self.wall_s, self.elapsed_s)


class BulkWriter:
    """The master's handle on the child, which starts with the first large batch."""

    def __init__(self) -> None:
        self._child: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._batches_to_skip = 0

    def save(self, db: Db, path: Path, batch: Batch) -> None:
        """Store a batch in the file `path`, on which `db` has begun an empty transaction."""
        if len(batch.rows) < MIN_ROWS:
            batch.save(db)
        elif self._batches_to_skip:
            self._batches_to_skip -= 1
            batch.save(db)
        else:
            # The child needs the write lock.
            db.commit()
            if not self._delegate(path, batch):
                db.execute("BEGIN IMMEDIATE")
                batch.save(db)

    def close(self) -> None:
        """End the child, which releases any lock that it holds."""
        if self._child is not None:
            (process, channel), self._child = self._child, None
            channel.close()
            process.kill()
            process.wait()

    def _delegate(self, path: Path, batch: Batch) -> bool:
        try:
            self._child = _, channel = self._child or _start()
            channel.sendall(pickle.dumps((path, *batch), pickle.HIGHEST_PROTOCOL))
            if channel.recv(1) == _STORED:
                return True
            reason = "it has exited"
        except OSError as error:
            reason = str(error)
        log.warning("the history process failed; the master writes instead", reason=reason)
        self.close()
        self._batches_to_skip = RETRY_BATCHES
        return False


def _start() -> tuple[subprocess.Popen[bytes], socket.socket]:
    ours, theirs = socket.socketpair()
    with theirs, contextlib.ExitStack() as on_error:
        on_error.enter_context(ours).settimeout(TIMEOUT_S)
        # In its own session, the child outlasts a Ctrl-C and can store the last batch.
        argv = [sys.executable, "-P", "-m", __name__, VERSION]
        process = subprocess.Popen(argv, stdin=theirs.fileno(), start_new_session=True)
        on_error.pop_all()
    return process, ours


def _serve(channel: socket.socket) -> None:
    """Store batches until the master has gone or a write fails."""
    # The master repeats a failed write, and reports the error in its own log format.
    with channel.makefile("rb") as reader, contextlib.suppress(Exception):
        while True:
            path, *fields = pickle.load(reader)
            with contextlib.closing(connect_beside(path, store.SCHEMA)) as db, db:
                db.execute("BEGIN IMMEDIATE")
                Batch(*fields).save(db)
            channel.sendall(_STORED)


# The package may have been upgraded since the master started.
if __name__ == "__main__" and sys.argv[1] == VERSION:
    _serve(socket.socket(fileno=sys.stdin.fileno()))
