"""Test in a child process whether CUDA can start, which takes no memory on a GPU.

NVML keeps working when CUDA does not: before Fabric Manager is up, and after a package upgrade has
replaced the libraries of the loaded driver. NVML reports the fabric only from Hopper onwards.
"""

from __future__ import annotations

import contextlib
import math
import subprocess
import sys
import time
from typing import Final

from mesos_py.base.prctl import tethered
from mesos_py.host.gpu_readings import UPGRADED

_NO_FABRIC: Final = "CUDA waits for Fabric Manager; see `systemctl status nvidia-fabricmanager`"
# The results of cuInit that concern the whole host. Any other error may be due to a single GPU.
_CUDA_ERRORS: Final = {802: _NO_FABRIC, 803: UPGRADED, 804: UPGRADED}
_CUDA_REPEAT_S: Final = 60.0
_CUDA_WAIT_S: Final = 5.0


class CudaStart:
    """The latest test and its result."""

    def __init__(self) -> None:
        self._code: int | None = None
        self._child: subprocess.Popen[bytes] | None = None
        self._started_s = -math.inf
        self._has_ended = False

    def update(self) -> None:
        """Start a test if one is due, and collect the result of a test that has ended."""
        # Wait only for the first result, which spares the GPUs a withholding at each start.
        wait_s = _CUDA_WAIT_S if self._started_s == -math.inf else 0.01
        is_due = self._code in _CUDA_ERRORS or time.monotonic() > self._started_s + _CUDA_REPEAT_S
        if self._child is None and is_due:
            argv = tethered([sys.executable, "-P", "-m", "mesos_py.host.cuda_probe", "start"])
            with contextlib.suppress(OSError):
                self._child = subprocess.Popen(argv, stdout=subprocess.PIPE)
                self._started_s = time.monotonic()
        if self._child is not None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                output = self._child.communicate(timeout=wait_s)[0]
                self._child, self._has_ended = None, True
                self._code = int(output) if output.isdigit() else None

    def problem(self, *, is_fabric_pending: bool) -> str:
        """Say why CUDA cannot start on a GPU, or return ""."""
        if self._code in _CUDA_ERRORS:
            return _CUDA_ERRORS[self._code]
        if is_fabric_pending and self._code != 0:
            return _NO_FABRIC
        return "" if self._has_ended else "CUDA is still starting"
