import shutil
from pathlib import Path

import pytest

from tests.compat.release import RELEASES
from tests.compat.samples import FIXTURES


@pytest.fixture(params=RELEASES)
def fixtures(request: pytest.FixtureRequest) -> Path:
    """Return the directory that one release wrote."""
    return FIXTURES / str(request.param)


@pytest.fixture
def stored(fixtures: Path, tmp_path: Path) -> Path:
    """Return a writable copy of the fixtures."""
    return Path(shutil.copytree(fixtures, tmp_path / "stored"))
