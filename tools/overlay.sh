#!/usr/bin/env bash
# Install exact package versions into a cached directory and print its path. Put the directory
# on PYTHONPATH to use these versions instead of those in .venv.
#
#   tools/overlay.sh protobuf==6.31.1 click==8.2.1
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
key=$({ .venv/bin/python --version; echo "$@"; } | sha256sum | cut -c1-12)
target=$PWD/.cache/overlays/$key

if [ ! -d "$target" ]; then
    mkdir -p .cache/overlays
    staging=$(mktemp -d "$target.partial.XXXXXX")
    trap 'rm -rf "$staging"' EXIT
    .venv/bin/python -m pip --disable-pip-version-check install -qq \
        --no-cache-dir --no-deps --no-compile --target "$staging/packages" "$@" >&2
    # A concurrent run may have finished first.
    mv -T "$staging/packages" "$target" 2>/dev/null || [ -d "$target" ]
fi
echo "$target"
