"""Compare the results of scripts.sh with those on Debian's Slurm with slurmdbd."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.kit.slurm import reference
from tests.kit.slurm.shell import USER, Shell
from tests.kit.slurm.site import CPUS, MEM_MB, NODES, running_site
from tests.kit.slurm.transcripts import FIRST_NUMBER, SCRIPTS, transcript

pytestmark = pytest.mark.needs(*reference.NEEDS, *reference.ACCOUNTING_NEEDS)

# By default, Slurm keeps a job with an impossible dependency pending forever.
SETTINGS = (f"FirstJobId={FIRST_NUMBER}", "DependencyParameters=kill_invalid_depend")


@pytest.fixture(scope="module")
def run_scripts(request):
    """Return a function that runs the selected scripts, in parallel because they mostly wait."""
    tests = (each for each in request.session.items if each.module is request.module)
    names = dict.fromkeys(each.callspec.params["name"] for each in tests)

    def run(new_shell, parallel):
        with ThreadPoolExecutor(parallel) as pool:
            return {name: pool.submit(transcript, new_shell(), name) for name in names}

    return run


@pytest.fixture(scope="module")
def expected(run_scripts, new_directory):
    directory = new_directory()
    with reference.debian_slurm(
        directory / "slurm", NODES, cpus=CPUS, mem_mb=MEM_MB, accounting=True, settings=SETTINGS
    ) as env:
        # slurmdbd gets a job's details up to 5 s after the job's end.
        return run_scripts(lambda: Shell(directory, env | {"ACCOUNTING_DELAY": "7"}), 8)


@pytest.fixture(scope="module", params=["open", "secure"])
def actual(request, run_scripts, new_directory):
    with running_site(new_directory(), request.param) as site, site.client() as client:
        # Use up the job numbers below FIRST_NUMBER.
        array = {"instances": FIRST_NUMBER - 1, "parallel": 1}
        client.submit({"command": "sleep 600", "user": USER, **array})
        site.cancel_all()
        return run_scripts(site.shell, 3)


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_has_the_same_results_as_on_slurm(actual, expected, name):
    assert actual[name].result() == expected[name].result()
