from functools import cache

import pytest

from tests.compat.release import FIRST, HistoryMissing, Release, install
from tests.compat.upgrading import releases_since


@pytest.fixture(scope="session")
def installer(tmp_path_factory: pytest.TempPathFactory):
    """Return a function that installs a release, at most once per session."""
    return cache(lambda version: install(tmp_path_factory.mktemp("release"), version))


@pytest.fixture(params=releases_since(FIRST))
def version(request: pytest.FixtureRequest) -> str:
    """Return each release's version. CI covers only the last two."""
    return str(request.param)


@pytest.fixture
def release(installer, version, lacking) -> Release:
    """Return the installation of a release."""
    try:
        installed: Release = installer(version)
    except HistoryMissing as error:
        lacking(str(error))
    return installed
