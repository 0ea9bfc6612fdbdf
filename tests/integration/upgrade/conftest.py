import pytest

from tests.compat.release import HistoryMissing, Release, install


@pytest.fixture(scope="session")
def installation(tmp_path_factory: pytest.TempPathFactory) -> Release | HistoryMissing:
    try:
        return install(tmp_path_factory.mktemp("release"))
    except HistoryMissing as error:
        return error


@pytest.fixture
def release(installation, lacking):
    """The previous release, installed once per session."""
    if isinstance(installation, HistoryMissing):
        lacking(str(installation))
    return installation
