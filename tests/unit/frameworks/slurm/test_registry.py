"""The sandbox files in which srun records its steps."""

import errno
import os
from unittest import mock

import pytest

from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.node.registry import Registry


def test_step_on_a_full_disk_fails_with_the_place_and_the_cause(tmp_path):
    full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
    with (
        mock.patch("os.makedirs", side_effect=full),
        pytest.raises(SlurmError, match=f"sandbox on its node, {tmp_path}: No space left"),
    ):
        Registry(str(tmp_path)).add_step(["cpu0"])
