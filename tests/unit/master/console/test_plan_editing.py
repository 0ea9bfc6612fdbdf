"""Grid edits of a plan's text."""

import pytest

from master.console.plan_editing import edit, grid
from master.plans import diff, parser
from mesos_py.errors import InvalidValue
from tests.kit.master.plans import MEGOS

TEXT = MEGOS.read_text()
B2 = "Mesos/DeptB/ConsB2"
TABLES = 'schema = 1\n[plan]\nname = "p"\ntimezone = "UTC"\n[[consumer]]\npath = "a" # note\n'


def changes(*edits, text=TEXT):
    return diff.compare(parser.load(text), parser.load(edit(text, list(edits))))


def setting(key, value, path=B2, **where):
    return {"action": "set", "path": path, "key": key, "value": value, **where}


def test_resource_plan_edit_changes_one_line_and_keeps_comments():
    after = edit(TEXT, [setting("owned", "40", "Mesos")])
    assert after == TEXT.replace("rank = 0, owned = 32 },  ", "rank = 0, owned = 40 },  ", 1)


@pytest.mark.parametrize(
    ("where", "place"),
    [
        ({}, f'consumer "{B2}"'),
        ({"interval": "evening"}, f'interval "evening", consumer "{B2}"'),
        ({"group": "MesosGroup2"}, f'consumer "{B2}" in group MesosGroup2'),
    ],
)
@pytest.mark.parametrize(("key", "value"), [("limit", "25%"), ("limit", "7"), ("min_run", "30s")])
def test_resource_plan_editor_cell_can_be_set_and_cleared(where, place, key, value):
    assert changes(setting(key, value, **where)) == [(place, key, "", value)]
    assert changes(setting(key, value, **where), setting(key, "", **where)) == []


@pytest.mark.parametrize("value", ['1 }, { path = "x"', "1\nowned = 2", "1 # x", '"'])
def test_toml_syntax_in_a_resource_plan_editor_cell_is_stored_as_a_single_value(value):
    cells = grid(edit(TEXT, [setting("limit", value)]))["cells"]
    assert [B2, "", "", {"rank": "0", "limit": value}] in cells
    assert len(cells) == len(grid(TEXT)["cells"])


def test_removing_a_resource_plan_consumer_also_removes_its_descendants():
    after = edit(TEXT, [{"action": "remove-consumer", "path": "Mesos/DeptB"}])
    assert 'path = "Mesos/DeptB' not in after
    assert len(parser.load(after).consumers) == 4


@pytest.mark.parametrize("text", [TEXT, TABLES], ids=["inline", "tables"])
def test_resource_plan_consumers_and_intervals_can_be_added_and_removed(text):
    interval = {"interval": "lunch", "from": "12:00", "to": "13:00"}
    added = [
        {"action": "add-consumer", "path": "web"},
        {"action": "add-interval", **interval},
        setting("owned", "2", "web", interval="lunch"),
    ]
    assert ('interval "lunch", consumer "web"', "owned", "", "2") in changes(*added, text=text)
    removed = [
        {"action": "remove-consumer", "path": "web"},
        {"action": "remove-interval", **interval},
    ]
    assert changes(*added, *removed, text=text) == []


@pytest.mark.parametrize(
    "edits",
    [
        {},
        [1],
        [{"action": []}],
        [setting("path", "x")],
        [setting("rank", 1)],
        [setting("rank", "1", "z")],
    ],
)
def test_invalid_resource_plan_edits_are_rejected(edits):
    with pytest.raises(InvalidValue):
        edit(TEXT, edits)


@pytest.mark.parametrize("text", ["= 1", "consumer = 1", "consumer = [1]", "[[interval]]"])
def test_malformed_resource_plan_has_no_editor_grid(text):
    assert grid(text) is None
