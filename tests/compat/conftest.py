import shutil
from pathlib import Path

import pytest

from tests.compat.release import RELEASES
from tests.compat.samples import FIXTURES


@pytest.fixture(params=RELEASES)
def fixtures(request: pytest.FixtureRequest) -> Path:
    """Return the directory that one release wrote."""
    return FIXTURES / str(request.param)


class Copies:
    """Copies a top-level directory of the fixtures when a test first names a path in it."""

    def __init__(self, source: Path, target: Path) -> None:
        self._source, self.directory = source, target

    def __truediv__(self, path: str) -> Path:
        top = Path(path).parts[0]
        if not (self.directory / top).exists():
            shutil.copytree(self._source / top, self.directory / top)
        return self.directory / path


@pytest.fixture
def stored(fixtures: Path, tmp_path: Path) -> Copies:
    """Return a writable copy of the fixtures, to be used as in `stored / "agent/removed"`."""
    return Copies(fixtures, tmp_path / "stored")
