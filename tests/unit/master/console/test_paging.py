"""Server-side paging."""

import random

import pytest

from master.api.operator.visibility import EVERYTHING
from master.console.cache import Cache
from master.console.paging import MAX_DEPTH, Query, searchable
from mesos_py.errors import InvalidValue

NUMBERS = random.Random(1).sample(range(3000), 3000)


async def page(records, cache=None, **parameters):
    query = Query("numbers", parameters, None, EVERYTHING, cache or Cache())
    listing = searchable(query, records, str, {"value": int}, "value")
    return await listing.page(query, int)


@pytest.mark.parametrize("offset", [0, 199, 1234, 2990, 5000])
@pytest.mark.parametrize("sort", ["value", "-value"])
async def test_console_page_is_a_slice_of_the_sorted_list(offset, sort):
    found = await page(NUMBERS, offset=str(offset), sort=sort)
    assert found["rows"] == sorted(NUMBERS, reverse=sort == "-value")[offset : offset + 50]
    assert found["total"] == 3000


async def test_console_search_counts_all_matches():
    found = await page(NUMBERS, q=" 299", limit="2")
    assert (found["rows"], found["total"]) == ([299, 1299], 13)


async def test_console_paging_caches_only_long_lists():
    cache = Cache()
    assert (await page([1], cache))["rows"] == [1]
    assert (await page([2], cache))["rows"] == [2]
    assert (await page(NUMBERS, cache))["total"] == 3000
    assert (await page(NUMBERS[:2000], cache))["total"] == 3000


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("limit", "0"),
        ("limit", "201"),
        ("offset", str(MAX_DEPTH)),
        ("offset", "²"),
        ("sort", "x"),
        ("q", "x" * 257),
    ],
)
async def test_invalid_paging_parameter_is_named_in_the_error(name, value):
    with pytest.raises(InvalidValue, match=f"^{name}: "):
        await page(NUMBERS, **{name: value})
