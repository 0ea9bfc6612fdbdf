"""No limits: plain host processes, separated only by session and user."""

from __future__ import annotations

from agent.isolation.base import Isolator


class PosixIsolator(Isolator):
    """A no-op isolator. The agent never calls it, so launches need no worker thread."""
