#!/usr/bin/env bash
# Test with the lowest versions of protobuf, grpcio and click, and with protobuf 7. The regular
# tests use protobuf 6, which OR-Tools requires.
#
#   tools/check_versions.sh --quick   smoke tests and a real task
#   tools/check_versions.sh           more tests
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."

tests=(tests/compat/test_documented_names.py
       tests/unit/mesos_py/http/test_{binary,jsonpb}.py
       tests/unit/mesos_py/scheduler/test_client.py)
case "${1:-}" in
    --quick) ;;
    '') tests=(tests/compat tests/unit/mesos_py tests/unit/{master,agent}/api
               tests/integration/upgrade/test_version_reports.py) ;;
    *) echo "usage: $0 [--quick]" >&2; exit 2 ;;
esac

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
site_packages() { "$1" -c 'import sysconfig; print(sysconfig.get_path("purelib"))'; }

check() {
    echo "check_versions: $*"
    local overlay python=$scratch/bin/python
    overlay=$(tools/overlay.sh "$@")
    # Executors do not inherit PYTHONPATH, so the overlay needs an interpreter of its own.
    .venv/bin/python -m venv --clear --without-pip "$scratch"
    printf '%s\n' "$overlay" "$PWD" "$(site_packages .venv/bin/python)" \
        >"$(site_packages "$python")/overlay.pth"
    "$python" -c 'import sys, google.protobuf as p; assert "protobuf==" + p.__version__ in sys.argv' "$@"

    "$python" -m pytest -q -p no:cacheprovider -m 'not extended' "${tests[@]}"
    timeout 300 "$python" -m mesos_py.cli local --agents 1 -- sh -ec '
        "$0" -m mesos_py.cli run -- echo a task ran
        "$0" -m examples.custom_executor | grep "2,262 primes"' "$python"
}

# The lowest versions are the floors that pyproject.toml declares.
mapfile -t lowest < <(sed -nE 's/^ +"(protobuf|grpcio|click)>=([0-9.]+).*/\1==\2/p' pyproject.toml)
[ "${#lowest[@]}" = 3 ] || { echo "check_versions: no floors in pyproject.toml" >&2; exit 1; }
check "${lowest[@]}"
check protobuf==7.37.1
