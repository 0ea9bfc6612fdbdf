from functools import cache

import pytest

from tests.compat.release import LATEST, HistoryMissing, Release, install


@pytest.fixture(scope="session")
def installer(tmp_path_factory: pytest.TempPathFactory):
    """Return a function that installs a release, at most once per session."""
    return cache(lambda version: install(tmp_path_factory.mktemp("release"), version))


@pytest.fixture
def version() -> str:
    """Return the release from which a running cluster is upgraded.

    A test of stored data or of the version floor parametrizes `version` to select other releases.
    """
    return LATEST


@pytest.fixture
def release(installer, version, lacking) -> Release:
    """Return the installation of a release."""
    try:
        installed: Release = installer(version)
    except HistoryMissing as error:
        lacking(str(error))
    return installed
