"""Record a release by running its code.

    python -m tests.compat.generate VERSION names       tests/compat/documented_names.txt
    python -m tests.compat.generate VERSION fixtures    tests/fixtures/VERSION

The output describes the release, not the checkout, so recording again never fixes a failing test.
"""

import argparse
import runpy
import tempfile
from pathlib import Path

import mesos_py
from tests.compat import release


def main() -> None:
    parser = argparse.ArgumentParser(usage=__doc__)
    parser.add_argument("version", choices=release.RELEASES)
    parser.add_argument("what", choices=["names", "fixtures"])
    arguments = parser.parse_args()
    version, what = arguments.version, arguments.what
    if Path(__file__).resolve().is_relative_to(Path(mesos_py.__file__).resolve().parents[1]):
        # This interpreter imports the checkout: start again under the release.
        with tempfile.TemporaryDirectory() as directory:
            installed = release.install(Path(directory), version)
            installed.run_module("tests.compat.generate", version, what)
    elif what == "fixtures":
        writer = Path(__file__).with_name("fixture_writers") / f"{version}.py.txt"
        runpy.run_path(str(writer))["write"]()
    else:
        from tests.compat import documented_names

        documented_names.record(version)


if __name__ == "__main__":
    main()
