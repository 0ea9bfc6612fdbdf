"""Compare the results of scripts.sh with those on Debian's Slurm with slurmdbd."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.kit.slurm import reference
from tests.kit.slurm.shell import USER, Shell
from tests.kit.slurm.site import CPUS, MEM_MB, NODES
from tests.kit.slurm.transcripts import FIRST_NUMBER, SCRIPTS, transcript

pytestmark = pytest.mark.needs(*reference.NEEDS, *reference.ACCOUNTING_NEEDS)

# By default, Slurm keeps a job with an impossible dependency pending forever.
SETTINGS = (f"FirstJobId={FIRST_NUMBER}", "DependencyParameters=kill_invalid_depend")


@pytest.fixture(scope="module")
def expected(request, new_directory):
    """Run the selected scripts on Slurm, in parallel because they mostly wait."""
    tests = (each for each in request.session.items if each.module is request.module)
    names, directory = (
        dict.fromkeys(each.callspec.params["name"] for each in tests),
        new_directory(),
    )
    slurm = reference.debian_slurm(
        directory / "slurm", NODES, cpus=CPUS, mem_mb=MEM_MB, accounting=True, settings=SETTINGS
    )
    with slurm as env, ThreadPoolExecutor(8) as pool:
        # slurmdbd gets a job's details up to 5 s after the job's end.
        env = env | {"ACCOUNTING_DELAY": "7"}
        yield {name: pool.submit(transcript, Shell(directory, env), name) for name in names}


@pytest.fixture
def numbered_site(site):
    """Use up the job numbers below FIRST_NUMBER."""
    with site.client() as client:
        if not client.request("GET", "/submissions", {"number": "1", "records": "false"})[
            "submissions"
        ]:
            client.submit(
                {"command": "sleep 600", "user": USER, "instances": FIRST_NUMBER - 1, "parallel": 1}
            )
            site.cancel_all()
    return site


@pytest.mark.parametrize("name", SCRIPTS)
def test_script_has_the_same_results_as_on_slurm(numbered_site, expected, name):
    assert transcript(numbered_site.shell(), name) == expected[name].result()
