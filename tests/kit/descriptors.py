"""Checks for file descriptor leaks in running processes."""

import contextlib
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

from tests.kit.waiting import LIMIT_S


def _open_files(pids: tuple[int, ...]) -> Counter[str]:
    found: Counter[str] = Counter()
    for pid in pids:
        for link in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):  # closed since the listing
                found[f"{pid}: {link.readlink()}"] += 1
    return found


@contextlib.contextmanager
def no_descriptor_leak(*pids: int, allowed: int = 0, limit_s: float = LIMIT_S) -> Iterator[None]:
    """Fail if more than `allowed` descriptors opened during the block stay open.

    Background work, such as sandbox garbage collection, opens files briefly at any time,
    so comparing two counts is a race.
    """
    before = _open_files(pids)
    yield
    deadline = time.monotonic() + limit_s
    while (leaked := _open_files(pids) - before).total() > allowed:
        assert time.monotonic() < deadline, f"leaked descriptors: {leaked.most_common(20)}"
        time.sleep(0.01)
