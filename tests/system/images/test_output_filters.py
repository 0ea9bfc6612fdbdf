"""A run in an image delivers the output that a background filter still holds when it exits."""

import pytest

from mesos_py.model.task_output import CUT_OFF
from tests.kit.images import NEEDS, image_host
from tests.kit.output_filters import EXPECTED, FILTERED

pytestmark = pytest.mark.needs(*NEEDS)


@pytest.fixture(scope="module")
def shared_host(tmp_path_factory):
    with image_host(tmp_path_factory.mktemp("images"), isolation="cgroups") as made:
        yield made


@pytest.fixture
def run(shared_host):
    yield lambda *words: shared_host.cluster.cli("run", "--image", shared_host.image, *words)
    shared_host.assert_clean()


@pytest.mark.parametrize("script", FILTERED.values(), ids=FILTERED)
def test_output_filter_finishes_and_the_exit_status_is_kept(run, script):
    ended = run("--", "sh", "-c", f"{script}; exit 3")

    assert (ended.code, ended.out.decode()) == (3, EXPECTED), ended.err


def test_filter_of_a_very_short_command_finishes(run):
    ended = run("-n", "12", "exec > >(tee log); echo a")

    assert (ended.code, ended.out.count(b"a\n")) == (0, 12), ended


def test_daemon_that_inherits_the_containers_input_is_no_output_filter(run):
    ended = run("exec 3<&0; sleep 600 <&3 &")

    assert ended.code == 0
    assert "killed" not in ended.err


@pytest.mark.extended
def test_filter_that_never_reads_its_input_makes_the_run_fail(run):
    ended = run("exec > >(exec sleep 600); echo lost")

    assert ended.code == 5
    assert "killed sleep, which still had a pipe as its input" in ended.err
    assert CUT_OFF in ended.err
