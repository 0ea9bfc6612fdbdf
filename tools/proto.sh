#!/usr/bin/env bash
# Generate mesos_py/v1/*_pb2*.py and their type stubs from proto/mesos_py/v1/*.proto.
#
#   tools/proto.sh           update the generated files (`make proto`)
#   tools/proto.sh --check   fail if the generated files are out of date
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
readonly BIN=.venv/bin PACKAGE=mesos_py/v1

die() { printf 'proto: %s\n' "$*" >&2; exit 1; }

case "${1:-}" in
    '' | --check) ;;
    *) die "unknown argument: $1 (known: --check)" ;;
esac

shopt -s nullglob
protos=(proto/"$PACKAGE"/*.proto)
[ "${#protos[@]}" -gt 0 ] || die "no proto files in proto/$PACKAGE"
mapfile -t services < <(grep -l '^service ' "${protos[@]}")

out=$(mktemp -d)
trap 'rm -rf "$out"' EXIT

# Generated code requires runtimes at least as new as its generator, so this version sets the
# floors in pyproject.toml. It is the oldest with wheels for Python 3.14, and stays outside .venv.
generator=$(tools/overlay.sh grpcio-tools==1.75.1)
protoc() { PYTHONPATH=$generator "$BIN/python" -m grpc_tools.protoc -I proto "$@"; }
protoc --python_out="$out" "${protos[@]}" \
    --plugin="$BIN/protoc-gen-mypy" --mypy_out="quiet:$out"
protoc --grpc_python_out="$out" "${services[@]}" \
    --plugin="$BIN/protoc-gen-mypy_grpc" --mypy_grpc_out="quiet:$out"

if [ "${1:-}" = --check ]; then
    diff -r -q --exclude=__init__.py --exclude=__pycache__ "$out/$PACKAGE" "$PACKAGE" ||
        die "$PACKAGE is out of date; run: make proto"
else
    # Write only changed files, so that modification times stay meaningful.
    for old in "$PACKAGE"/*_pb2*.py*; do
        [ -e "$out/$old" ] || rm "$old"
    done
    for new in "$out/$PACKAGE"/*; do
        cmp -s "$new" "$PACKAGE/${new##*/}" || cp "$new" "$PACKAGE/"
    done
fi
