#!/usr/bin/env bash
# Install conda-forge's builds of Python, with the package's dependencies, into .cache/conda/VERSION
# for tests/system/python. Needs micromamba. Does nothing for a version that is up to date.
#
#   tools/conda_python.sh
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
readonly VERSIONS=(3.14 3.15)

requirements=$(.venv/bin/python -c '
import tomllib
project = tomllib.load(open("pyproject.toml", "rb"))["project"]
print(*project["dependencies"], *project["optional-dependencies"]["rdd"], sep="\n")')

for version in "${VERSIONS[@]}"; do
    prefix=$PWD/.cache/conda/$version
    [ "$(cat "$prefix/requirements.txt" 2>/dev/null)" != "$requirements" ] || continue
    if ! command -v micromamba >/dev/null; then
        # The tests then skip, or fail in CI.
        echo "conda_python: micromamba is not on PATH, so conda-forge's Python is not installed" >&2
        exit 0
    fi
    echo "conda_python: installing Python $version into $prefix" >&2
    rm -rf "$prefix"
    micromamba create --quiet --yes --prefix "$prefix" --override-channels --channel conda-forge \
        "python=$version" pip
    "$prefix/bin/python" -m pip --disable-pip-version-check install -qq --requirement <(echo "$requirements")
    echo "$requirements" >"$prefix/requirements.txt"
done
