#!/usr/bin/env bash
# Fuzz the master's HTTP/2 server with atheris. See tests/interop/README.md.
#
#   tools/fuzz.sh SECONDS [LIBFUZZER OPTION]...   fuzz, and report the coverage of the corpus
#   tools/fuzz.sh FILE                            replay one input
set -euo pipefail

[ $# -gt 0 ] || { echo "usage: $0 SECONDS [LIBFUZZER OPTION]... | FILE" >&2; exit 2; }
[ ! -f "$1" ] || set -- "$(realpath "$1")"
cd "$(dirname "${BASH_SOURCE[0]}")/.."
readonly CACHE=.cache/fuzz PYTHON=.venv/bin/python
if [ ! -f "$1" ] && [[ ! $1 =~ ^[1-9][0-9]*$ ]]; then
    echo "SECONDS: '$1' is neither a positive integer nor a file" >&2
    exit 2
fi
PYTHONPATH=$(tools/overlay.sh atheris==3.0.0)
export PYTHONPATH
[ ! -f "$1" ] || exec "$PYTHON" tools/fuzz_http2.py "$1"

mkdir -p "$CACHE/corpus"
"$PYTHON" tools/fuzz_http2.py "$CACHE/corpus" -max_total_time="$1" -max_len=512 -timeout=10 \
    -artifact_prefix="$CACHE/" -print_final_stats=1 "${@:2}"
export COVERAGE_FILE=$CACHE/coverage
"$PYTHON" -m coverage run tools/fuzz_http2.py --replay "$CACHE/corpus"
"$PYTHON" -m coverage report --no-skip-covered --include 'master/api/http2/*'
