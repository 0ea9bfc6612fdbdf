"""Record snapshots and fixtures by running the released code.

    python -m tests.compat.generate snapshots    tests/compat/snapshots, except responses.txt
    python -m tests.compat.generate responses    tests/compat/snapshots/responses.txt
    python -m tests.compat.generate fixtures     tests/fixtures/7c86d7a

The output describes the release, not the checkout, so regenerating never fixes a failing test.
"""

import argparse
import runpy
import tempfile
from pathlib import Path

from tests.compat import interfaces, python_api, release, snapshot


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("what", choices=["snapshots", "responses", "fixtures"])
    what = parser.parse_args().what
    if what == "responses":
        from tests.compat import responses

        responses.record()
    elif Path(__file__).resolve().is_relative_to(python_api.SOURCE.resolve()):
        # This interpreter imports the checkout: start again under the release.
        with tempfile.TemporaryDirectory() as directory:
            release.install(Path(directory)).run_module("tests.compat.generate", what)
    elif what == "fixtures":
        runpy.run_path(str(Path(__file__).with_name("write_fixtures.py.txt")))["write"]()
    else:
        snapshot.write("python_api", python_api.record())
        snapshot.write("literals", interfaces.record_literals())
        for name, describe in interfaces.DESCRIPTIONS.items():
            snapshot.write(name, describe())


if __name__ == "__main__":
    main()
