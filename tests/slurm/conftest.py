"""These tests need third-party clients, so only tests/slurm/run.sh collects them."""

import contextlib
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


@pytest.fixture(scope="module")
def site_of(new_directory):
    """Return a function that starts a `Site` of a kind, once per module."""
    sites, venv = {}, os.environ["SLURM_CLIENTS_VENV"]
    with contextlib.ExitStack() as stack:

        def get(kind):
            if kind not in sites:
                site = running_site(new_directory(), kind, users=(USER, "daemon"), venv=venv)
                sites[kind] = stack.enter_context(site)
                hint = f"{USER} must be able to read the checkout and to run {venv}/bin/python"
                sites[kind].shell().run(f"ls {CLIENTS} && {venv}/bin/python -V || ! echo '{hint}'")
            return sites[kind]

        yield get


@pytest.fixture(params=["open", "secure"])
def site(request, site_of):
    site = site_of(request.param)
    yield site
    site.cancel_all()


@pytest.fixture
def shell(site):
    shell = site.shell(CLIENTS=str(CLIENTS), PYTHONDONTWRITEBYTECODE="1")
    shell.env |= {"TMPDIR": str(shell.home), "GATED": f"sh {CLIENTS}/gated.sh {shell.home}"}
    return shell
