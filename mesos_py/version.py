"""The package version. A test checks that it matches pyproject.toml."""

from __future__ import annotations

from typing import Final

VERSION: Final = "0.1.0"
# The Mesos API version reported to clients.
MESOS_VERSION: Final = "1.11.0"
