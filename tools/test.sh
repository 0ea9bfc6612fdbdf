#!/usr/bin/env bash
# Run the checks and test suites concurrently. See docs/internals/testing.md.
#
#   tools/test.sh fast|default|all|coverage [PYTEST ARGUMENT]...
set -uo pipefail
shopt -s extglob

cd "$(dirname "${BASH_SOURCE[0]}")/.."
python=(.venv/bin/python) real_processes=false
case "${1:-}" in
    fast) profile=fast selection=(-m 'not long and not extended') ;;
    default) profile=ci selection=(-m 'not extended') real_processes=true ;;
    all) profile=full selection=(--exec-daemons) real_processes=true ;;
    coverage) profile=fast selection=(-m 'not extended') python+=(-m coverage run) ;;
    *) echo "usage: $0 fast|default|all|coverage [PYTEST ARGUMENT]..." >&2; exit 2 ;;
esac
readonly mode=$1 NO_TESTS=5 MAX_CORES=8
selection+=("${@:2}")
export HYPOTHESIS_PROFILE=${HYPOTHESIS_PROFILE:-$profile}
# The tests start thousands of interpreters, which must not each compile their imports.
unset PYTHONDONTWRITEBYTECODE

cores=$(($(nproc) < MAX_CORES ? $(nproc) : MAX_CORES))
# Real-process tests spend much of their time waiting.
workers=${WORKERS:-$((2 * cores))}
[[ $workers =~ ^[1-9][0-9]*$ ]] || { echo "WORKERS: '$workers' is not a positive integer" >&2; exit 2; }

# Scenarios that depend on the transport, which `all` repeats with the SDK on HTTP.
readonly HTTP_TESTS=(
    tests/system/master/test_masters.py::test_leader_failover_leaves_running_tasks_untouched
    tests/integration/master/test_{standbys,drain,maintenance,frameworks,offers,launch,kill}.py
    tests/integration/master/test_{reconciliation,needs,roles,offer_timeouts,short_tasks}.py
    tests/integration/master/test_field_cases_{links,offers,tasks,sandboxes}.py
    tests/integration/agent/test_{custom_executors,health_reporting}.py
)

# These start several JVMs each, so they run one at a time, after everything else.
readonly HEAVY_TESTS=tests/integration/spark

# Short, because Unix socket paths are limited, and searchable by tasks that run as other users.
scratch=$(mktemp -d -t mp.XXXX) && chmod 711 "$scratch" || exit 1

# Run a command and record its exit status.
step() {
    local name=$1 status
    "${@:2}" 2>&1
    status=$?
    echo "$status" >"$scratch/$name.status"
    echo "== $name: exit status $status at $SECONDS s"
}

suite() {
    step "$1" "${python[@]}" -m pytest -q --no-fold-skipped --basetemp "$scratch/$1" \
        "${selection[@]}" "${@:2}"
}

# start_parts NAME COUNT DIRECTORY...
start_parts() {
    local part
    for part in $(seq "$2"); do
        # pytest lists all remaining temporary directories whenever it creates one.
        suite "$1$part" --part "$part/$2" -o tmp_path_retention_policy=failed "${@:3}" \
            >"$scratch/$1$part.log" &
    done
}

time_slice() { .venv/bin/python tools/time_slice.py $$ "$1"; }

# process_suite NAME WORKERS [PYTEST ARGUMENT]...
process_suite() {
    local workers=$2 parallel=()
    if tools/isolated.sh true; then
        # A file stays on one worker, so that its tests can share a cluster.
        parallel=(--dist loadfile --no-loadscope-reorder --max-worker-restart 0
                  --tx "$workers*popen//python=tools/isolated.sh .venv/bin/python")
    else
        echo "test: network namespaces are unavailable, so real-process tests run serially"
    fi
    suite "$1" "${parallel[@]}" "${@:3}" | tee "$scratch/$1.out"
}

checks() {
    step lint make --no-print-directory --keep-going lint types
    [ "$mode" = fast ] || step docs make --no-print-directory docs-check
    [ "$mode" != default ] || step versions tools/check_versions.sh --quick
    [ "$mode" != all ] || step versions tools/check_versions.sh
}

# Some tests leave read-only directories.
remove() { rm -rf "$1" 2>/dev/null || { chmod -R u+rwx "$1" && rm -rf "$1"; }; }

report_coverage() {
    local coverage=.venv/bin/coverage
    $coverage combine --quiet && $coverage html --quiet && $coverage report
}

time_slice 30
if [ "$mode" = coverage ]; then
    .venv/bin/coverage erase
else
    checks >"$scratch/checks.log" &
fi
case $mode in
    default) start_parts property $(((cores + 1) / 2)) tests/property ;;
    all | coverage) start_parts property "$cores" tests/property ;;
esac
if $real_processes; then
    # With a shorter slice than the jobs above, a daemon preempts them when a message arrives.
    time_slice 6
    process_suite process "$workers" tests/system tests/integration --ignore "$HEAVY_TESTS"
    [ "$mode" != all ] || process_suite http "$workers" --transport http "${HTTP_TESTS[@]}"
    # This takes a while and mostly waits for the disk.
    [ "$(<"$scratch/process.status")" != 0 ] || remove "$scratch/process" &
    time_slice 30
fi
start_parts unit $((cores + 1)) tests/unit tests/compat
wait
! $real_processes || process_suite heavy 1 "$HEAVY_TESTS"
cat "$scratch"/*.log
[ "$mode" != coverage ] || step coverage report_coverage

readonly SUITES='@(unit*|property*|process|http|heavy)'
failed=() tested=false
for file in "$scratch"/*.status; do
    name=$(basename "$file" .status)
    case "$name:$(<"$file")" in
        $SUITES:0) tested=true ;;
        *:0 | $SUITES:$NO_TESTS) ;;
        *) failed+=("$name") ;;
    esac
done
if [ "${#failed[@]}" -gt 0 ]; then
    # Repeat the failures last, because CI systems often show only the end of the output.
    grep -hE '^(FAILED|ERROR) ' "$scratch"/*.log "$scratch"/*.out 2>/dev/null | tail -n 15
    echo "test: FAILED: ${failed[*]}; logs and work directories are in $scratch" >&2
    exit 1
fi
remove "$scratch"
$tested || { echo "test: no tests were selected" >&2; exit $NO_TESTS; }
echo "test: passed in $SECONDS s"
