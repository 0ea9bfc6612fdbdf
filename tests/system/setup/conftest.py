import pytest

from tests.kit.machines.lab import build_archive


@pytest.fixture(scope="session")
def archive(request, tmp_path_factory):
    compiled = any(each.get_closest_marker("extended") for each in request.session.items)
    return build_archive(tmp_path_factory.mktemp("archive"), compiled=compiled)
