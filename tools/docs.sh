#!/usr/bin/env bash
# Build the manual into build/site, without a network. A broken link or anchor fails the build.
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."

# Zensical treats the .cache beside its configuration as its own, but the tests keep their tools in
# the checkout's .cache. Build from a copy to keep the two apart.
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
cp -r mkdocs.yml docs "$scratch"
.venv/bin/zensical build --strict --config-file "$scratch/mkdocs.yml"

mkdir -p build
rm -rf build/site
mv "$scratch/build/site" build/site
