"""Exceptions that abort a task. They derive from BaseException to bypass user handlers."""

from __future__ import annotations


class Cancelled(BaseException):
    """The executor asked this worker to exit."""


class ParentExited(BaseException):
    """The executor's parent process has exited."""
