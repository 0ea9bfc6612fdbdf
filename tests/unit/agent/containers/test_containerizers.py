"""Validation of containerizer names."""

import dataclasses

import pytest

from agent.containers import containerizers
from mesos_py.errors import InvalidValue
from tests.kit.agent.docker_tasks import saved_container


@pytest.mark.parametrize("names", [("posix",), ("posix", "docker"), ("docker", "posix")])
def test_known_containerizer_lists_are_accepted(names):
    containerizers.check(names)


@pytest.mark.parametrize(
    ("names", "reason"),
    [
        (("posix", "rkt"), "'rkt': is not known; choose from: posix, docker"),
        (("posix", "posix"), "contains a duplicate"),
        (("docker",), "must include posix"),
        ((), "must include posix"),
    ],
)
def test_unknown_duplicate_or_posix_less_containerizer_list_is_rejected(names, reason):
    with pytest.raises(InvalidValue, match=reason):
        containerizers.check(names)


def test_docker_containerizer_without_the_sdk_gives_an_install_hint(monkeypatch):
    monkeypatch.setattr("importlib.util.find_spec", lambda _: None)
    with pytest.raises(InvalidValue, match=r"pip install 'mesos-py\[docker\]'"):
        containerizers.check(("posix", "docker"))


def test_saved_containers_are_split_by_containerizer_type():
    docker, plain = saved_container("d", 1), saved_container("p", 2)
    plain = dataclasses.replace(plain, info=None)
    both = ("posix", "docker")
    assert containerizers.split([docker, plain], both) == ([docker], [plain])
    assert containerizers.split([plain], ("posix",)) == ([], [plain])
    with pytest.raises(InvalidValue, match="must include docker"):
        containerizers.split([docker, plain], ("posix",))
