"""Set-up steps and sidecars that run as host processes."""

import pytest

from tests.kit.sidecars import SidecarContract
from tests.kit.stopping import stopping_host


@pytest.fixture
def host(tmp_path):
    with stopping_host(tmp_path, {}, {}) as made:
        yield made


class TestHostProcesses(SidecarContract):
    pass
