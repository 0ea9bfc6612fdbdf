import pytest

from tests.kit.machines.lab import build_archive


@pytest.fixture(scope="session")
def archive(tmp_path_factory):
    return build_archive(tmp_path_factory.mktemp("archive"))
