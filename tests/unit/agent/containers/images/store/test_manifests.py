import json

import pytest

from agent.containers.images.store.core import manifests
from mesos_py.errors import InvalidValue
from tests.kit.registry import OCI

DIGESTS = [f"sha256:{n:064}" for n in range(4)]
BLOB = {"digest": DIGESTS[0], "size": 1}


def encode(**content):
    return json.dumps(content).encode()


def test_index_yields_the_baseline_variant_or_lists_its_platforms():
    names = ["windows/amd64", "linux/amd64/v3", "linux/amd64", "linux/arm64/v8"]
    keys = ("os", "architecture", "variant")
    entries = [
        {"digest": digest, "platform": dict(zip(keys, name.split("/"), strict=False))}
        for digest, name in zip(DIGESTS, names, strict=True)
    ]
    index = encode(manifests=entries)
    assert [manifests.select_platform(index, each) for each in ("x86_64", "aarch64")] == DIGESTS[2:]
    with pytest.raises(InvalidValue, match="linux/arm64/v8': this agent needs linux/s390x"):
        manifests.select_platform(index, "s390x")


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"schemaVersion": 1}, "must be 2"),
        ({"manifests": []}, "nested indexes"),
        ({"config": {"mediaType": "helm"}}, "not a container image"),
        ({"layers": [BLOB] * 501}, "1 to 500 layers"),
        ({"layers": [5]}, "must be an object"),
        ({"layers": [{"digest": "sha256:../x"}]}, "not a SHA-256 digest"),
        ({"layers": [BLOB | {"URLs": ["x"]}]}, "foreign layers"),
    ],
)
def test_unsupported_manifest_is_rejected(change, message):
    valid = {"schemaVersion": 2, "config": BLOB | {"mediaType": OCI[1]}, "layers": [BLOB]}
    with pytest.raises(InvalidValue, match=message):
        manifests.parse_manifest(encode(**valid | change))


def parse_config(config):
    return manifests.parse_config(encode(os="linux", architecture="amd64", config=config), "x86_64")


def test_null_settings_are_empty_and_the_last_variable_wins():
    config = parse_config({"Cmd": None, "Env": ["A=1", "A=b=c", "B=", "UNSET"]})
    assert config == manifests.ImageConfig(env={"A": "b=c", "B": ""})


@pytest.mark.parametrize(
    "config", [{"Cmd": "a"}, {"User": 0}, {"Env": ["\0"]}, {"Cmd": ["\ud800"]}]
)
def test_invalid_setting_is_rejected_by_name(config):
    with pytest.raises(InvalidValue, match=next(iter(config))):
        parse_config(config)
