"""CDI discovery and the checks of `--devices`. The host's /dev/null and its like act as nodes."""

import json

import pytest
import yaml

from agent.devices import documents
from agent.devices.discovery import Discovery
from agent.devices.flags import DeviceFlags
from agent.devices.manager import DeviceManager
from agent.resources import offered
from mesos_py.errors import InvalidValue

KIND = "example.com/gpu"


def spec(entries, **shared):
    devices = [
        {
            "name": name,
            "containerEdits": {"deviceNodes": [{"path": f"/dev/{n}"} for n in nodes.split()]},
        }
        for name, nodes in entries.items()
    ]
    return {"cdiVersion": "1.1.0", "kind": KIND, "devices": devices, "containerEdits": shared}


def write(path, document):
    path.parent.mkdir(exist_ok=True)
    path.write_text((json.dumps if path.suffix == ".json" else yaml.safe_dump)(document))


@pytest.fixture
def discovery(tmp_path):
    return Discovery({"gpus": KIND}, [str(tmp_path), str(tmp_path / "run")])


def ids(discovery):
    return [each.ids[0] for each in discovery.scan().devices]


@pytest.mark.parametrize("name", ["a.json", "a.yaml"])
@pytest.mark.parametrize(
    ("entries", "expected"),
    [
        ({0: "null", 1: "zero", "GPU-a": "null", "all": "null zero full"}, ["GPU-a", "1"]),
        ({"pair": "null zero", "a": "null", "b": "zero", "c": "../dev/zero"}, ["a", "b"]),
        ({"0": "null", "0:0": "null zero", "0:1": "null full"}, ["0:0", "0:1"]),
        ({"all": "null"}, ["all"]),
        ({"slot9": "null", "slot10": "null", "all": "null"}, ["slot9", "slot10"]),
        ({"0": "null", "gpu0": "null", "GPU-1": "zero", "GPU-2": "zero"}, ["0", "GPU-1"]),
        ({"a": "", "b": ""}, ["a", "b"]),
    ],
)
def test_each_device_is_counted_once(discovery, tmp_path, name, entries, expected):
    write(tmp_path / name, spec(entries))
    assert ids(discovery) == expected


def test_unsupported_edit_withholds_only_its_own_device(discovery, tmp_path):
    document = spec({"a": "null", "b": "zero"})
    document["devices"][1]["containerEdits"]["intelRdt"] = {"closID": "x"}
    write(tmp_path / "a.json", document)
    problems = [each.problem for each in discovery.scan().devices]
    assert problems == ["", "containerEdits.intelRdt is not supported"]


def test_fifo_needs_no_host_node_and_no_cgroup_rule(discovery, tmp_path):
    document = spec({"a": "absent"})
    document["devices"][0]["containerEdits"]["deviceNodes"][0]["type"] = "p"
    write(tmp_path / "a.json", document)
    [device], numbers, _ = discovery.scan()
    assert [(each.type, each.permissions) for each in device.own.nodes] == [("p", "")]
    assert not numbers


@pytest.mark.parametrize(
    ("target", "is_needed"), [("/run/persistenced/socket", False), ("/lib/a", True)]
)
def test_absent_mount_keeps_a_device_only_from_images_that_need_it(tmp_path, target, is_needed):
    mounts = [{"hostPath": str(tmp_path / "absent"), "containerPath": target}]
    write(tmp_path / "a.json", spec({"a": "null"}, mounts=mounts))
    [device] = Discovery({"gpus": KIND}, [str(tmp_path)]).scan().devices
    assert (device.problem, bool(device.image_problem), device.shared.mounts) == ("", is_needed, ())


def test_later_directory_wins_and_a_conflict_within_one_is_an_error(discovery, tmp_path):
    write(tmp_path / "a.json", spec({"a": "null", "twice": "full"}))
    write(tmp_path / "b.json", spec({"twice": "random"}))
    write(tmp_path / "run/a.json", spec({"a": "zero"}))
    (device,) = discovery.scan().devices
    assert device.own.nodes[0].number == ("c", 1, 5)
    assert "twice is also defined in" in discovery.errors[0]


def test_device_needs_its_library_for_images_and_stays_denied_without_its_file(discovery, tmp_path):
    library = tmp_path / "libcuda.so.570.1"
    mounts = [{"hostPath": str(library), "containerPath": "/lib/libcuda.so.570.1"}]
    write(tmp_path / "a.json", spec({"a": "null"}, mounts=mounts))
    assert f"{library}: No such file or directory" in discovery.scan().devices[0].image_problem
    library.touch()
    (tmp_path / "libcuda.so.1").symlink_to(library)
    assert discovery.scan().devices[0].shared.mounts[0].links == ("libcuda.so.1",)
    (tmp_path / "a.json").write_text("{")
    (device,), numbers, _ = discovery.scan()
    assert "a.json: is not valid JSON" in device.problem
    assert numbers == {("c", 1, 3)}


def test_device_keeps_its_name_when_it_gains_a_uuid(discovery, tmp_path):
    for entries in ({"0": "null"}, {"GPU-a": "null", "0": "null"}):
        write(tmp_path / "a.json", spec(entries))
        assert ids(discovery) == ["0"]


def test_unquoted_partition_name_stays_text_and_a_wrong_suffix_is_reported(discovery, tmp_path):
    for name in ("a.yaml", "b.yml"):
        (tmp_path / name).write_text(yaml.safe_dump(spec({"1:0": "null"})).replace("'", ""))
    assert ids(discovery) == ["1:0"]
    assert "b.yml: must end in .json or .yaml" in discovery.errors[0]


ALIASES = "a0: &a0 [x]\n" + "".join(f"a{n + 1}: &a{n + 1} [*a{n}, *a{n}]\n" for n in range(40))
INVALID = {
    "is larger than": " " * (documents.MAX_BYTES + 1),
    "32 levels": "[" * 1000,
    "100000 values": ALIASES,
    "is not valid YAML": "a: !!bool maybe",
    "kind: None": "",
    "cdiVersion: '2.0.0'": spec({"a": "null"}) | {"cdiVersion": "2.0.0"},
    "devices: 0": spec({}),
    "devices[0].name: 'a,b'": spec({"a,b": "null"}),
    "'netDevices': is not a supported": spec({"a": "null"}, netDevices=[{}]),
    "env[0]: 'A'": spec({"a": "null"}, env=["A"]),
    "path: 'dev'": spec({"a": "null"}, deviceNodes=[{"path": "dev"}]),
    "additionalGids[0]: -1": spec({"a": "null"}, additionalGids=[-1]),
    "hookName: 'x'": spec({"a": "null"}, hooks=[{"hookName": "x", "path": "/x"}]),
}


@pytest.mark.parametrize("error", INVALID)
def test_invalid_file_is_reported_and_does_not_hide_others(discovery, tmp_path, error):
    content = INVALID[error]
    (tmp_path / "bad.yaml").write_text(content if isinstance(content, str) else json.dumps(content))
    write(tmp_path / "good.json", spec({"good": "zero"}))
    assert ids(discovery) == ["good"]
    assert error in discovery.errors[0]


def resources_of(directory, devices, text):
    write(directory / "a.json", spec({"a": "null", "b": "zero"}))
    flags = DeviceFlags(devices=tuple(devices.split(",")), cdi_spec_dirs=(str(directory),))
    manager = DeviceManager(flags, enforced=True)
    resources = offered(text, directory, "*", manager.detect(list))
    manager.check(resources)
    return resources


@pytest.mark.parametrize(("text", "count"), [("", 2), ("gpus(ml):1", 1), ("gpus:0", 0)])
def test_count_is_detected_unless_it_is_declared(tmp_path, text, count):
    assert resources_of(tmp_path, f"gpus={KIND}", text).plain.scalar("gpus") == count


@pytest.mark.parametrize(
    ("devices", "text", "error"),
    [
        (f"gpus={KIND}", "gpus:3", "'gpus:3'.* describe 2 of kind"),
        ("gpus=other.com/gpu", "", "describe 0 of kind other.com/gpu"),
        (f"fpgas={KIND}", "fpgas:1.5", "whole number"),
        (f"a={KIND},b={KIND}", "", "repeats"),
        (f"cpus={KIND}", "", "not a device resource"),
        ("gpus", "", "needs a CDI kind, or a count"),
        (KIND, "", "such as gpus=nvidia.com/gpu"),
    ],
)
def test_invalid_flags_are_refused(tmp_path, devices, text, error):
    with pytest.raises(InvalidValue, match=error):
        resources_of(tmp_path, devices, text)
