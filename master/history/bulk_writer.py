"""Write large history batches in a child process, so that SQLite does not slow scheduling.

The child holds no state. If the child fails, the master writes the batch itself. That is safe even
if the child had already committed, because `store.add` keeps one row for each launch.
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

# The master writes smaller batches itself, because the child process's overhead would not pay off.
MIN_ROWS: Final = 1000
TIMEOUT_S: Final = 10.0
# After the child process fails, the master writes this many large batches itself before retrying.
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
    """The master's handle on the writer process, which is started for the first large batch."""

    def __init__(self) -> None:
        self._child: tuple[subprocess.Popen[bytes], socket.socket] | None = None
        self._batches_to_skip = 0

    def save(self, db: Db, path: Path, batch: Batch) -> None:
        """Store a batch in the database at `path`. `db` must have an open transaction."""
        if len(batch.rows) < MIN_ROWS:
            batch.save(db)
        elif self._batches_to_skip:
            self._batches_to_skip -= 1
            batch.save(db)
        else:
            # End the transaction, to release SQLite's write lock for the child process.
            db.commit()
            if not self._delegate(path, batch):
                db.execute("BEGIN IMMEDIATE")
                batch.save(db)

    def close(self) -> None:
        """Kill the writer process, thereby releasing any database lock that it holds."""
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
        # A separate session shields the child from Ctrl-C, so that it can write the last batch at
        # shutdown.
        argv = [sys.executable, "-P", "-m", __name__, VERSION]
        process = subprocess.Popen(argv, stdin=theirs.fileno(), start_new_session=True)
        on_error.pop_all()
    return process, ours


def _serve(channel: socket.socket) -> None:
    """Store batches until the master has gone or a write fails."""
    # Exit silently on an error. The master retries the write itself, and logs any error.
    with channel.makefile("rb") as reader, contextlib.suppress(Exception):
        while True:
            path, *fields = pickle.load(reader)
            with contextlib.closing(connect_beside(path, store.SCHEMA)) as db, db:
                db.execute("BEGIN IMMEDIATE")
                Batch(*fields).save(db)
            channel.sendall(_STORED)


# Serve only a master of the same version. The package may have been upgraded since the master
# started.
if __name__ == "__main__" and sys.argv[1] == VERSION:
    _serve(socket.socket(fileno=sys.stdin.fileno()))
