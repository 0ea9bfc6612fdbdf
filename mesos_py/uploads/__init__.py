"""Uploads, which ship local files to sandboxes through the master."""

from mesos_py.uploads.client import Upload

__all__ = ["Upload"]
