"""The package version, which pyproject.toml also reads."""

from __future__ import annotations

from typing import Final

VERSION: Final = "0.6.0.dev0"
# The Mesos API version reported to clients.
MESOS_VERSION: Final = "1.11.0"
