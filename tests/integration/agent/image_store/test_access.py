"""Credentials, private images and plain HTTP."""

import asyncio
import base64
import json
import logging
from pathlib import Path

import psutil
import pytest

from mesos_py.errors import InvalidValue, Unavailable
from tests.kit.agent.image_store import Store, fake_registry
from tests.kit.registry import docker_config, layer

pytestmark = pytest.mark.needs("root", "skopeo", "umoci", "docker-registry")


@pytest.fixture(scope="module")
def secret(private):
    return private.push("secret", layers=[], files={"key": "private"})


async def test_cached_private_image_needs_a_valid_login_by_name_and_digest(store, private, secret):
    image = await store.get(secret, private.credentials("alice"))
    for name in (secret, f"{secret}@{image.digest}"):
        for login in (None, docker_config(private.address, "alice", "wrong")):
            with pytest.raises(Unavailable, match="authentication required"):
                await store.get(name, login)
    before = private.blob_gets
    assert await store.get(secret, private.credentials("bob")) == image
    assert private.blob_gets == before


@pytest.mark.parametrize("suffix", [b"", b" "], ids=["identical", "different"])
async def test_copied_manifest_gives_no_access_to_private_layers(store, private, secret, suffix):
    await store.get(secret, private.credentials("alice"))
    manifest = private.manifests[secret]
    async with fake_registry(manifest + suffix, private) as fake:
        fake.withheld = {json.loads(manifest)["layers"][0]["digest"]}
        with pytest.raises(Unavailable, match="404"):
            await store.get(f"{fake.address}/secret")


@pytest.mark.extended
async def test_complete_copy_in_another_registry_shares_the_tree(store, private, secret):
    image = await store.get(secret, private.credentials("alice"))
    inode = image.layers[-1].stat().st_ino
    async with fake_registry(private.manifests[secret], private) as fake:
        assert await store.get(f"{fake.address}/copy") == image
    assert (image.layers[-1].stat().st_ino, store.pulls("downloaded")) == (inode, 2)


@pytest.mark.extended
async def test_simultaneous_logins_download_once_and_a_bad_one_fails(store, private, secret):
    logins = (private.credentials("alice"), private.credentials("bob"), None)
    launches = (store.get(secret, login, by=str(n)) for n, login in enumerate(logins))
    alice, bob, anonymous = await asyncio.gather(*launches, return_exceptions=True)
    assert (alice, store.pulls("downloaded")) == (bob, 1)
    assert "without credentials" in str(anonymous)


async def test_auth_files_of_the_agents_user_are_not_used(
    store, private, secret, tmp_path, monkeypatch
):
    for name in (".docker/config.json", "config.json", "containers/auth.json"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_bytes(private.credentials("alice"))
    for variable in ("HOME", "DOCKER_CONFIG", "XDG_RUNTIME_DIR", "XDG_CONFIG_HOME"):
        monkeypatch.setenv(variable, str(tmp_path))
    monkeypatch.setenv("REGISTRY_AUTH_FILE", str(tmp_path / "config.json"))
    # skopeo treats an empty login as absent, and looks further.
    for login in (None, docker_config(private.address, "", "")):
        with pytest.raises(Unavailable, match="authentication required"):
            await store.get(secret, login)


@pytest.mark.extended
async def test_docker_config_is_reread_and_a_tasks_config_replaces_it(tmp_path, private, secret):
    with pytest.raises(InvalidValue, match=r"config\.json.*cannot be read"):
        await Store(tmp_path, docker_config=str(tmp_path)).start({})
    (tmp_path / "config.json").write_text("{}")
    async with Store(tmp_path, docker_config=str(tmp_path)) as store:
        (tmp_path / "config.json").write_bytes(private.credentials("alice"))
        await store.get(secret)
        with pytest.raises(Unavailable, match="without credentials"):
            await store.get(secret, b"{}")


@pytest.mark.extended
async def test_password_is_in_no_argument_variable_file_or_log(store, private, secret, caplog):
    def files():
        return [each.read_bytes() for each in store.root.rglob("*") if each.is_file()]

    def processes():
        paths = [Path(f"/proc/{each.pid}") for each in psutil.Process().children()]
        return [(path / name).read_bytes() for path in paths for name in ("cmdline", "environ")]

    caplog.set_level(logging.DEBUG)
    async with fake_registry(private.manifests[secret], private, stall=True) as fake:
        login = docker_config(fake.address, "carol", "hunter2")
        pull = asyncio.create_task(store.get(f"{fake.address}/a", login))
        await fake.blob_requested.wait()
        seen = processes() + files()
        fake.resume.set()
        await pull
    text = b"".join([*seen, *files(), repr([vars(each) for each in caplog.records]).encode()])
    assert b"authfile" in text
    assert b"hunter2" not in text
    assert base64.b64encode(b"carol:hunter2") not in text


@pytest.mark.extended
async def test_plain_http_is_refused_unless_loopback_or_configured(tmp_path, registry, monkeypatch):
    name = registry.push("plain", layers=[], files={"a": "1"})
    monkeypatch.setattr("agent.containers.images.store.tools.is_loopback", lambda _: False)
    async with Store(tmp_path) as store:
        with pytest.raises(Unavailable, match="HTTP response to HTTPS client"):
            await store.get(name)
    async with Store(tmp_path, image_insecure_registries=registry.address) as store:
        await store.get(name)
    async with Store(tmp_path, docker_registry=f"http://{registry.address}/") as store:
        await store.get(name, cached=False)


async def test_false_diff_id_neither_poisons_nor_reveals_a_layer(store, private, secret, memory):
    forged = memory.push("a", [layer({"key": "private"})], [memory.add(layer({"key": "false"}))])
    for _ in ("before the real layer is stored", "and after"):
        with pytest.raises(Unavailable, match="does not match its diff ID"):
            await store.get(forged)
        image = await store.get(secret, private.credentials("alice"))
        assert await store.files(image) == {"key": "private"}


async def test_signature_policy_is_applied(store, memory):
    allowed = {f"{memory.address}/allowed": [{"type": "insecureAcceptAnything"}]}
    policy = {"default": [{"type": "reject"}], "transports": {"docker": allowed}}
    (store.root / "home/.config/containers/policy.json").write_text(json.dumps(policy))
    with pytest.raises(Unavailable, match="rejected by policy"):
        await store.get(memory.push("a", [layer({"a": ""})]))
    await store.get(f"{memory.address}/allowed:a")
