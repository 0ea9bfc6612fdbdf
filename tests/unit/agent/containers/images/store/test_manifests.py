import json

import pytest

from agent.containers.images.store.core import manifests
from agent.containers.images.store.core.platforms import platform_of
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
    for machine, digest in zip(("x86_64", "aarch64"), DIGESTS[2:], strict=True):
        assert manifests.select_entries(index, platform_of(machine)) == [digest]
    with pytest.raises(InvalidValue, match="linux/arm64/v8': this agent needs linux/s390x"):
        manifests.select_entries(index, platform_of("s390x"))


def test_higher_variant_is_used_only_if_the_cpu_has_its_features():
    def index(variant):
        platform = {"os": "linux", "architecture": "amd64", "variant": variant}
        return encode(manifests=[BLOB | {"platform": platform}])

    flags = ["cx16", "lahf_lm", "pni", "popcnt", "sse4_1", "sse4_2", "ssse3", "avx"]
    cpu = platform_of("x86_64", flags)
    assert manifests.select_entries(index("v2"), cpu) == DIGESTS[:1]
    with pytest.raises(InvalidValue, match="needs linux/amd64 up to variant v2"):
        manifests.select_entries(index("v3"), cpu)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"schemaVersion": 1}, "must be 2"),
        ({"config": {"mediaType": "helm"}}, "not a container image"),
        ({"layers": [BLOB] * 501}, "1 to 500 layers"),
        ({"layers": [5]}, "must be an object"),
        ({"layers": [{"digest": "sha256:../x"}]}, "not a SHA-256 or SHA-512 digest"),
        ({"layers": [BLOB | {"urls": "x"}]}, "must be an array"),
    ],
)
def test_unsupported_manifest_is_rejected(change, message):
    valid = {"schemaVersion": 2, "config": BLOB | {"mediaType": OCI[1]}, "layers": [BLOB]}
    with pytest.raises(InvalidValue, match=message):
        manifests.parse_manifest(encode(**valid | change))


def parse_config(config):
    return manifests.parse_config(
        encode(os="linux", architecture="amd64", config=config), platform_of("x86_64")
    )


def test_null_settings_are_empty_and_the_last_variable_wins():
    config = parse_config({"Cmd": None, "Env": ["A=1", "A=b=c", "B=", "UNSET"]})
    assert config == manifests.ImageConfig(env={"A": "b=c", "B": ""})


@pytest.mark.parametrize(
    "config", [{"Cmd": "a"}, {"User": 0}, {"Env": ["\0"]}, {"Cmd": ["\ud800"]}]
)
def test_invalid_setting_is_rejected_by_name(config):
    with pytest.raises(InvalidValue, match=next(iter(config))):
        parse_config(config)
