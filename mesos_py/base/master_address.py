"""The default master address of clients. See `security.defaults.default_master`."""

from __future__ import annotations

from typing import Final

MASTER_VARIABLE: Final = "MESOS_PY_MASTER"
MASTER_PORT: Final = 5060
DEFAULT_MASTER: Final = f"127.0.0.1:{MASTER_PORT}"
