"""The image store and the bundles that each release's agents wrote are still read in full."""

import subprocess
from dataclasses import asdict

import pytest

from agent.containers.images.bundle import Bundle, bundle_ids
from agent.containers.images.store.directory import StoreDirectory
from agent.containers.images.store.migrate import migrate
from mesos_py.errors import Refused
from tests.compat import samples
from tests.compat.retention import assert_retains, load, since
from tests.kit.agent.image_store import Store
from tests.kit.registry import docker_config

pytestmark = since("0.3.0")


@pytest.fixture
def work_dir(fixtures, tmp_path):
    archive = fixtures / "images/store.tar.gz"
    subprocess.run(["tar", "-xf", archive, "--no-same-owner", "-C", tmp_path], check=True)
    return tmp_path


def test_image_records_from_an_earlier_release_are_read_in_full(fixtures, work_dir):
    root = work_dir / "images"
    salt = load(root / "store.json")["salt"]
    written = {f"sha256:{p.parent.name}": load(p) for p in root.glob("sha256/*/image.json")}
    assert written.keys() == {i["digest"] for i in load(fixtures / "images/images.json").values()}

    migrate(root)
    directory = StoreDirectory(root)
    assert directory.open() == salt
    found = {
        record.digest: {
            "config": asdict(record.config),
            "size_bytes": record.size_bytes,
            "proofs": [
                {"name": str(p.reference), "login": p.login, "source": p.source}
                for p in record.proofs
            ],
            "tenants": record.tenants,
        }
        for record, _ in directory.load()
    }
    assert_retains(found, written)


@pytest.mark.needs("skopeo", "umoci")
async def test_images_cached_by_an_earlier_release_are_served_and_stay_private(fixtures, work_dir):
    images = load(fixtures / "images/images.json")
    private = images["private"]["name"]
    logins = {"private": docker_config(private.partition("/")[0], *samples.REGISTRY_LOGIN)}
    async with Store(work_dir, docker_pull_policy="never") as store:
        for kind, written in images.items():
            image = await store.get(written["name"], logins.get(kind))
            assert (image.digest, (image.layers[-1] / "name").read_text()) == (
                written["digest"],
                kind,
            )
            assert_retains(asdict(image.config), written["config"])
        with pytest.raises(Refused, match="not on this agent"):
            await store.get(private)


def test_bundle_from_an_earlier_release_names_its_image_and_keeps_its_settings(fixtures):
    work_dir = fixtures / "images"
    assert bundle_ids(str(work_dir)) == {"container"}
    bundle = Bundle(str(work_dir), "container", "runc")
    assert bundle.digest() == (work_dir / "bundle-digest.txt").read_text()
    assert_retains(bundle.read_config(), load(work_dir / "bundles/container/config.json"))
