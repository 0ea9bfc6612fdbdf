import json

import pytest

from agent.cli import review
from agent.containers.images.flags import read_gc_config
from agent.containers.images.store.core.gc_config import GcConfig
from agent.containers.images.store.core.space import Space
from agent.flags import AgentFlags
from mesos_py.config import flags
from mesos_py.errors import InvalidValue

GB = 2**30


@pytest.mark.parametrize(
    ("name", "invalid", "valid"),
    [
        ("docker-registry", "/images", "registry.example"),
        ("image-gc-config", "/absent", '{"image_disk_headroom": 0.2}'),
    ],
)
def test_agent_without_a_store_refuses_an_invalid_store_flag_and_warns_of_a_valid_one(
    name, invalid, valid
):
    given = {"master": "m:1", "work-dir": "/absent"}
    with pytest.raises(InvalidValue, match=name):
        flags.load(AgentFlags, "X_", command_line=given | {name: invalid})
    warnings = []
    review(flags.load(AgentFlags, "X_", command_line=given | {name: valid}), warnings.append)
    assert sum("no effect unless --image-providers" in each for each in warnings) == 1


def test_mesos_gc_config_is_read_inline_and_from_a_file(tmp_path):
    content = {
        "image_disk_headroom": 0.25,
        "image_disk_watch_interval": {"nanoseconds": "3600000000000"},
        "excluded_images": [{"type": "DOCKER", "docker": {"name": "a:1"}}],
    }
    (tmp_path / "gc").write_text(json.dumps(content))
    expected = GcConfig(0.25, 3600, ("a:1",))
    assert read_gc_config(f"file://{tmp_path}/gc") == read_gc_config(expected.to_json()) == expected


@pytest.mark.parametrize(
    ("content", "message"),
    [
        ({"headroom": 0.1}, "unknown field 'headroom'"),
        ({"image_disk_headroom": 10}, "image_disk_headroom: 10: must be a number from 0 to 1"),
        ({"image_disk_headroom": True}, "must be a number"),
        ({"image_disk_watch_interval": "1m"}, "nanoseconds"),
        ({"image_disk_watch_interval": {"nanoseconds": 60}}, "nanoseconds: 60: must be"),
        ({"excluded_images": ["a"]}, "excluded_images: 'a': must be"),
        ({"excluded_images": [{"docker": {"name": "A"}}]}, "lowercase"),
    ],
)
def test_invalid_gc_config_is_rejected(content, message):
    with pytest.raises(InvalidValue, match=message):
        read_gc_config(json.dumps(content))


@pytest.mark.parametrize(
    ("free_gb", "free_inodes", "collects", "full"),
    [
        (11, 11, False, False),
        (9, 11, True, False),
        (11, 9, True, False),
        (0, 11, True, True),
        (11, 4, True, True),
    ],
)
def test_collection_starts_before_pulls_must_stop(free_gb, free_inodes, collects, full):
    space = Space(100 * GB, free_gb * GB, 100, free_inodes)
    assert (space.lacks_headroom(0.1), space.is_full()) == (collects, full)
    assert not space.lacks_headroom(0)
