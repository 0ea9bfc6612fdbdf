#!/usr/bin/env bash
# Run the checks and test suites of a make target. See tests/README.md.
#
#   tools/test.sh test|test-system|test-frozen|test-fast|test-http|coverage [PYTEST ARGUMENT]...
#   [TESTS='PATH...'] tools/test.sh test-full|test-extended [PYTEST ARGUMENT]...
set -uo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit
python=(.venv/bin/python)
case "${1:-}" in
    test) profile=ci selection=(--target test) ;;
    test-system) profile=ci selection=(--target test-system -p tests.kit.folder_times) ;;
    test-frozen) profile=ci selection=() ;;
    test-fast) profile=fast selection=(--target test) ;;
    test-full) profile=full selection=() ;;
    test-extended) profile=full selection=(--exec-daemons -m 'extended or hypothesis') ;;
    test-http) profile=full selection=(--exec-daemons --transport http) ;;
    coverage) profile=fast selection=(-m 'not extended') python+=(-m coverage run) ;;
    *) sed -n 's/^#   /usage: /p' "$0" >&2; exit 2 ;;
esac
pytest=("${python[@]}" -m pytest)
readonly target=$1 NO_TESTS=5 MAX_CORES=8
user_arguments=("${@:2}")
previous=''
for argument in "${user_arguments[@]}"; do
    # Every suite gets these arguments, so a path would add its tests to each suite.
    if [[ $argument =~ ^(\./)?tests(/|$) && ! $previous =~ ^--(deselect|ignore) ]]; then
        echo "PYTEST_ARGS: '$argument' is a path; use -k, or run: .venv/bin/python -m pytest $argument" >&2
        exit 2
    fi
    previous=$argument
done
export HYPOTHESIS_PROFILE=${HYPOTHESIS_PROFILE:-$profile}
# The tests start thousands of interpreters, which must not each compile their imports.
unset PYTHONDONTWRITEBYTECODE
# Matplotlib would otherwise write to the home directory.
export MPLCONFIGDIR=$PWD/.cache/matplotlib

cores=$(($(nproc) < MAX_CORES ? $(nproc) : MAX_CORES))
# Real-process tests spend much of their time waiting.
workers=${WORKERS:-$((2 * cores))}
[[ $workers =~ ^[1-9][0-9]*$ ]] || { echo "WORKERS: '$workers' is not a positive integer" >&2; exit 2; }

# Scenarios that depend on the transport, which test-http repeats with the SDK on HTTP.
readonly HTTP_TESTS=(
    tests/system/master/test_masters.py::test_leader_failover_leaves_running_tasks_untouched
    tests/integration/master/test_{standbys,drain,maintenance,frameworks,offers,launch,kill}.py
    tests/integration/master/test_{reconciliation,needs,roles,offer_timeouts,short_tasks}.py
    tests/integration/master/test_{connection_faults,offer_starvation,task_endings,sandboxes}.py
    tests/integration/agent/test_{custom_executors,health_reporting}.py
)

# These start several JVMs each, so they run one at a time, after everything else.
readonly HEAVY_TESTS=tests/integration/spark

# Short, because Unix socket paths are limited, and searchable by tasks that run as other users.
scratch=$(mktemp -d -t mp.XXXX) && chmod 711 "$scratch" || exit 1

# --- Steps ---------------------------------------------------------------------------------------

# step NAME COMMAND...: run a command, and record its output and its exit status.
# `tee` outlives an interrupt, so that pytest can still report the failures so far.
step() {
    "${@:2}" 2>&1 | tee --ignore-interrupts "$scratch/$1.log"
    local status=${PIPESTATUS[0]}
    echo "$status" >"$scratch/$1.status"
    echo "== $1: exit status $status at $SECONDS s"
}

# Run a step in the background, and print its output in one piece when it ends.
start() { printf '%s\n' "$("$@")" & }

# suite NAME PYTEST_ARGUMENT...
suite() { step "$1" run_pytest --basetemp "$scratch/$1" "${@:2}"; }

run_pytest() {
    "${pytest[@]}" -q --no-fold-skipped "${selection[@]}" "${user_arguments[@]}" "$@"
    local status=$?
    # The user's arguments, such as -k, may leave a suite empty.
    [ "$status" = "$NO_TESTS" ] && [ "${#user_arguments[@]}" -gt 0 ] || return "$status"
}

# start_parts NAME COUNT DIRECTORY...
start_parts() {
    local part
    for part in $(seq "$2"); do
        # pytest lists all remaining temporary directories whenever it creates one.
        start suite "$1$part" --part "$part/$2" -o tmp_path_retention_policy=failed "${@:3}"
    done
}

time_slice() { .venv/bin/python tools/time_slice.py $$ "$1"; }

# process_suite NAME WORKERS [PYTEST ARGUMENT]...
process_suite() {
    local workers=$2 parallel=()
    if tools/isolated.sh true 2>/dev/null; then
        # A file stays on one worker, so that its tests can share a cluster.
        parallel=(--dist loadfile --no-loadscope-reorder --max-worker-restart 0
                  --tx "$workers*popen//python=tools/isolated.sh .venv/bin/python")
    else
        echo "$target: network namespaces are unavailable, so real-process tests run serially"
    fi
    # With a shorter slice than the background steps, a daemon preempts them when a message arrives.
    time_slice 6
    suite "$1" "${parallel[@]}" "${@:3}"
    time_slice 30
}

targets() { .venv/bin/python -m tests.kit.targets "$1"; }

# The make target that started this script has already set up .venv.
make_step() { step "$1" make --no-print-directory --old-file=setup "$1"; }

# build_archive COMPILED: the tests cannot download packages from their network namespaces.
build_archive() {
    command -v micromamba >/dev/null || return 0
    step archive env MESOS_PY_COMPILED="$1" .venv/bin/python -m tools.archive --output "$scratch/dist"
    MESOS_PY_TEST_ARCHIVE=$(echo "$scratch"/dist/*.tar.gz)
    export MESOS_PY_TEST_ARCHIVE
}

# Some tests leave read-only directories.
remove() { rm -rf "$1" 2>/dev/null || { chmod -R u+rwx "$1" && rm -rf "$1"; }; }

# --- Results -------------------------------------------------------------------------------------

# Add up one outcome, such as "passed", over the closing lines of the suites. The check of the
# dependency versions runs pytest too, but only repeats tests, whatever the user has selected.
count() {
    grep -hE --exclude=versions.log '^[= ]*[0-9]+ [a-z]+.* in [0-9.]+s' "$scratch"/*.log |
        grep -oE "[0-9]+ ($1)" | awk '{ total += $1 } END { print total + 0 }'
}

totals() { echo "$target: $(count passed) passed, $(count 'failed|error') failed, $(count skipped) skipped"; }

# Wait for the background steps, and exit if any step has failed.
stop_on_failure() {
    local failed name
    wait
    failed=$(cd "$scratch" && grep -Lx 0 ./*.status | xargs -r basename -s .status | xargs)
    [ -n "$failed" ] || return 0
    # Repeat the failures last, because CI systems often show only the end of the output.
    grep -hE '^(FAILED|ERROR) ' "$scratch"/*.log | tail -n 15
    for name in $failed; do
        [[ ! $name =~ ^(lint|types)$ ]] || tail -n 15 "$scratch/$name.log"
    done
    totals
    echo "$target: FAILED: $failed; logs and work directories are in $scratch" >&2
    exit 1
}

# --- Targets -------------------------------------------------------------------------------------

# A cold mypy takes a minute or more, so the tests do not wait for these checks.
check_code() {
    start make_step lint
    start make_step types
}

run_test() {
    local smoke
    # Libraries such as Dask leave files in the temporary directory.
    export TMPDIR=$scratch/tmp && mkdir --mode 1777 "$TMPDIR"
    check_code
    echo "$target: running lint, mypy, and the unit, property, compatibility and smoke tests"
    mapfile -t smoke < <(targets smoke)
    start_parts unit "$cores" tests/{unit,property,compat}
    process_suite smoke "$cores" "${smoke[@]}"
}

run_test_fast() {
    check_code
    start_parts unit $((cores + 1)) tests/unit tests/compat
}

run_test_system() {
    start make_step docs-check
    # In a fresh clone, `make test` had no PySpark to check its callers against.
    start make_step types
    start step versions tools/check_versions.sh --quick
    start_parts unit 2 tests/{unit,property,compat}
    build_archive 0
    make_step compile
    process_suite process "$workers" tests/system tests/integration --ignore "$HEAVY_TESTS"
    remove_passed process &
    process_suite heavy 1 "$HEAVY_TESTS"
}

run_test_frozen() {
    local in_process real_process
    mapfile -t in_process < <(targets frozen | grep -E '^tests/(unit|property)/')
    mapfile -t real_process < <(targets frozen | grep -E '^tests/(integration|system)/')
    start_parts unit "$cores" "${in_process[@]}"
    process_suite process "$workers" "${real_process[@]}"
}

run_test_full() {
    local paths
    read -ra paths <<<"${TESTS:-tests/unit tests/property tests/compat}"
    # Single files take many minutes here, so the workers share out tests instead of files.
    suite full -n "$cores" --dist worksteal -o tmp_path_retention_policy=failed "${paths[@]}"
}

run_test_extended() {
    local path paths light=() heavy=()
    read -ra paths <<<"${TESTS:-tests/system tests/integration $HEAVY_TESTS}"
    for path in "${paths[@]}"; do
        if [[ $path = "$HEAVY_TESTS"* ]]; then heavy+=("$path"); else light+=("$path"); fi
    done
    # The build takes minutes, and only the tests in tests/system/setup install the archive.
    [[ ! " ${light[*]} " =~ [\ /]tests(/system(/setup[^\ ]*)?)?/?\  ]] || build_archive 1
    make_step compile
    [ "${#light[@]}" = 0 ] || process_suite process "$workers" "${light[@]}" --ignore "$HEAVY_TESTS"
    [ "${#heavy[@]}" = 0 ] || process_suite heavy 1 "${heavy[@]}"
}

run_test_http() { process_suite http "$workers" "${HTTP_TESTS[@]}"; }

run_coverage() {
    local coverage=.venv/bin/coverage
    $coverage erase
    start_parts property "$cores" tests/property
    start_parts unit $((cores + 1)) tests/unit tests/compat
    wait
    step coverage sh -c "$coverage combine --quiet && $coverage html --quiet && $coverage report"
}

# Remove the work directories of a suite that passed. This takes a while and mostly waits for the disk.
remove_passed() { [ "$(<"$scratch/$1.status")" != 0 ] || remove "$scratch/$1"; }

interrupted() {
    wait
    remove "$scratch"
    echo "$target: interrupted" >&2
    exit 130
}

trap interrupted INT
time_slice 30
"run_${target//-/_}"
stop_on_failure
passed=$(count passed) skipped=$(count skipped)
totals
remove "$scratch"
[ "$passed" -gt 0 ] || { echo "$target: no test ran" >&2; exit $NO_TESTS; }
echo "$target: passed in $SECONDS s"
[ "$skipped" = 0 ] || echo "$target: $skipped tests did not run; the SKIPPED lines above name what each one lacks"
[ "$target" != test ] || targets left
