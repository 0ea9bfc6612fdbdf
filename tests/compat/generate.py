"""Record snapshots and fixtures by running the released code.

    python -m tests.compat.generate VERSION snapshots    tests/compat/snapshots/VERSION
    python -m tests.compat.generate VERSION responses    responses.txt in the same directory
    python -m tests.compat.generate VERSION fixtures     tests/fixtures/VERSION

The output describes the release, not the checkout, so regenerating never fixes a failing test.
"""

import argparse
import runpy
import tempfile
from pathlib import Path

from tests.compat import interfaces, python_api, release, snapshot


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("version", choices=release.RELEASES)
    parser.add_argument("what", choices=["snapshots", "responses", "fixtures"])
    arguments = parser.parse_args()
    version, what = arguments.version, arguments.what
    if what == "responses":
        from tests.compat import responses

        responses.record(version)
    elif Path(__file__).resolve().is_relative_to(python_api.SOURCE.resolve()):
        # This interpreter imports the checkout: start again under the release.
        with tempfile.TemporaryDirectory() as directory:
            installed = release.install(Path(directory), version)
            installed.run_module("tests.compat.generate", version, what)
    elif what == "fixtures":
        writer = Path(__file__).with_name("fixture_writers") / f"{version}.py.txt"
        runpy.run_path(str(writer))["write"]()
    else:
        snapshot.write(version, "python_api", python_api.record(version))
        snapshot.write(version, "literals", interfaces.record_literals())
        for name, describe in interfaces.DESCRIPTIONS.items():
            snapshot.write(version, name, describe())


if __name__ == "__main__":
    main()
