"""The built-in `aggregate` reducer."""

import pytest

from frameworks.mapreduce.worker.aggregate import aggregate
from frameworks.mapreduce.worker.failures import AttemptFailed


def reduce(key, values):
    return b"".join(aggregate(((key, each) for each in sorted(values.split(b","))), b"\t"))


@pytest.mark.parametrize(
    ("function", "values", "result"),
    [
        (b"LongValueSum", b"1,-3,+7", b"5"),
        (b"longvaluesum", b"9223372036854775807,1", b"-9223372036854775808"),
        (b"LongValueMax", b"9,10", b"10"),
        (b"LongValueMin", b"9,10", b"9"),
        (b"DoubleValueSum", b"1,2", b"3.0"),
        (b"DoubleValueSum", b"10000000", b"1.0E7"),
        (b"DoubleValueSum", b"-0.00025", b"-2.5E-4"),
        (b"DoubleValueSum", b"-Infinity", b"-Infinity"),
        (b"StringValueMax", b"9,10", b"9"),
        (b"StringValueMin", b"9,10", b"10"),
        (b"UniqValueCount", b"a,b,a", b"2"),
        (b"ValueHistogram", b"a,b\t2,b", b"2\t1\t3\t3\t2.0\t1.0"),
    ],
)
def test_aggregate_functions_return_hadoop_formatted_results(function, values, result):
    assert reduce(function + b":k:1", values) == b"k:1\t" + result + b"\n"


@pytest.mark.parametrize("key", [b"k", b"Mean:k", b"LongValueSum:k", b"DoubleValueSum:k"])
def test_invalid_aggregate_record_error_names_its_key(key):
    with pytest.raises(AttemptFailed) as caught:
        reduce(key, b"x")
    assert key.decode() in caught.value.message
