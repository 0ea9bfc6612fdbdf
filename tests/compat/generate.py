"""Record snapshots and fixtures by running the released code.

    python -m tests.compat.generate snapshots    tests/compat/snapshots, except responses.txt
    python -m tests.compat.generate responses    tests/compat/snapshots/responses.txt
    python -m tests.compat.generate fixtures     tests/fixtures/7c86d7a

The output describes the release, not the checkout, so regenerating never fixes a failing test.
"""

import argparse
import importlib
import tempfile
from pathlib import Path

from tests.compat import interfaces, python_api, release, snapshot

_WRITERS = {"responses": "tests.compat.responses", "fixtures": "tests.compat.write_fixtures"}


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("what", choices=["snapshots", *_WRITERS])
    what = parser.parse_args().what
    if Path(__file__).resolve().is_relative_to(python_api.SOURCE.resolve()):
        # This interpreter imports the checkout: start again under the release.
        with tempfile.TemporaryDirectory() as directory:
            release.install(Path(directory)).run_module("tests.compat.generate", what)
    elif what in _WRITERS:
        importlib.import_module(_WRITERS[what]).write()
    else:
        snapshot.write("python_api", python_api.record())
        snapshot.write("literals", interfaces.record_literals())
        for name, describe in interfaces.DESCRIPTIONS.items():
            snapshot.write(name, describe())


if __name__ == "__main__":
    main()
