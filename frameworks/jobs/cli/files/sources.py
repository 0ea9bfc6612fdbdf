"""The local paths that a job file names."""

from __future__ import annotations

import os
from pathlib import Path

from frameworks.jobs.protocol import Json


def local_path(file: str, source: str) -> Path:
    """Resolve a path that a job file names."""
    # Unlike Path.expanduser, os.path.expanduser does not raise for an unknown "~user".
    return Path(file).parent / os.path.expanduser(source)  # noqa: PTH111


def secret_sources(job: Json) -> dict[str, str]:
    """Return the local paths of a job's secrets by field."""
    sources = {f"secret_files.{key}": path for key, path in job.get("secret_files", {}).items()}
    return sources | {key: job[key] for key in ("registry_config",) if key in job}
