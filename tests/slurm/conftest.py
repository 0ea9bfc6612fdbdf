"""These tests need third-party clients, so only tests/slurm/run.sh collects them."""

import os
import shutil
import tempfile
from pathlib import Path

import pytest

from tests.kit.slurm.shell import USER
from tests.kit.slurm.site import running_site

collect_ignore_glob = ["clients"] if "SLURM_CLIENTS_VENV" in os.environ else ["*"]
CLIENTS = Path(__file__).with_name("clients")


@pytest.fixture(scope="module")
def new_directory(request):
    """Return a function that makes directories which other users can enter, unlike `tmp_path`."""
    made, failures = [], request.session.testsfailed

    def make():
        made.append(Path(tempfile.mkdtemp(prefix="slurm-test-")))
        made[-1].chmod(0o755)
        return made[-1]

    yield make
    if request.session.testsfailed == failures:
        for each in made:
            shutil.rmtree(each)


@pytest.fixture(params=["open", "secure"])
def site(request, new_directory):
    venv = os.environ["SLURM_CLIENTS_VENV"]
    with running_site(new_directory(), request.param, users=(USER, "daemon"), venv=venv) as site:
        hint = f"{USER} must be able to read the checkout and to run {venv}/bin/python"
        site.shell().run(f"ls {CLIENTS} && {venv}/bin/python -V || ! echo '{hint}'")
        yield site
        site.cancel_all()


@pytest.fixture
def shell(site):
    shell = site.shell(CLIENTS=str(CLIENTS), PYTHONDONTWRITEBYTECODE="1")
    shell.env |= {"TMPDIR": str(shell.home), "GATED": f"sh {CLIENTS}/gated.sh {shell.home}"}
    return shell
