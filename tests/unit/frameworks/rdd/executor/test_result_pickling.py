"""Unpickling of results in the driver."""

from frameworks.rdd.executor.pickling import dumps, load_result


def test_result_does_not_replace_the_methods_of_its_class():
    settings = {"cutoff": 5}

    class Filter:
        def cutoff(self):
            return settings["cutoff"]

    result = load_result(dumps(Filter()))
    settings["cutoff"] = 9

    assert (result.cutoff(), Filter().cutoff()) == (9, 9)
