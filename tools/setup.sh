#!/usr/bin/env bash
# Create .venv (on the Python of .python-version) with an editable install of the package and the development
# tools pinned in constraints.txt. Does nothing when .venv is up to date. Only the --with-*-packages
# options need root or write outside the checkout.
#
#   tools/setup.sh                        what `make setup` runs
#   tools/setup.sh --for-demo             only what `make demo` runs, without the development tools
#   tools/setup.sh --with-spark           also PySpark, as do the following options
#   tools/setup.sh --with-test-packages   also the Debian packages and clients of `make test-system`
#   tools/setup.sh --with-vm-packages     also those that build and run the Debian 13 image
#   tools/setup.sh --with-slurm-packages  also the database of the Slurm that `make test-slurm` starts
#
# PYTHON=/path/to/python chooses the interpreter.
set -euo pipefail
# pip's cache is in the home directory.
export PIP_NO_CACHE_DIR=1

# Large packages of which only a small part is ever imported. Python compiles that part on first use.
UNCOMPILED='/tests?/|/(fontTools|matplotlib|mpl_toolkits|mypyc?|narwhals|networkx|pandas|pip|playwright|pygments|pyspark|setuptools|uv)/'
# PySpark has no wheel, and building one would spend most of its time compressing JAR files.
UNCOMPRESSED_PYSPARK=pyspark:--build-option=--compression=stored

# Debian packages that `make test-system` needs.
TEST_PACKAGES=(
    apache2-bin busybox-static chromium default-jre-headless docker-compose docker.io e2fsprogs haproxy
    hpcc httperf iproute2 libmpich-dev libopenmpi-dev mpich munge nftables openmpi-bin
    prometheus python3-http-parser python3-marathon runc slurm-wlm slurm-wlm-torque systemd wrk zookeeper
    docker-registry gcc openssh-server postgresql python3-dev rsync skopeo sudo tini tmux ufw umoci zstd
)
# What `make test-slurm` also needs, for Slurm's accounting.
SLURM_PACKAGES=(mariadb-server slurmdbd)
# Debian enables and starts these, but the tests start their own.
SERVICES=(docker-registry mariadb-server openssh-server postgresql prometheus slurmdbd)
# What `make test-current` and `make test-vm` need to build and run their image.
VM_PACKAGES=(debian-archive-keyring debootstrap e2fsprogs git iproute2 qemu-system-x86 qemu-utils)

cd "$(dirname "${BASH_SOURCE[0]}")/.."
readonly VENV=.venv STAMP=.venv/.setup-stamp DEMO_STAMP=.venv/.demo-stamp SPARK_STAMP=.venv/.spark-stamp
# The tests run unmodified Apache Mesos clients such as pymesos against the HTTP API. They use Debian's
# Python, because pymesos needs http-parser, whose PyPI release does not build on current Python.
readonly DEBIAN_PYTHON=/usr/bin/python3 PYMESOS=.cache/pymesos PYMESOS_PINS=tests/kit/pymesos/requirements.txt
# Debian lacks Traefik, and version 3 has no Marathon provider.
readonly TRAEFIK_VERSION=2.11
readonly JUPYTER_VERSION=4.7.1 TENSORBOARD_VERSION=2.22.0
readonly WEB_STACK=('celery[redis]==5.7.0' fastapi==0.171.0 uvicorn==0.59.1)

say() { printf 'setup: %s\n' "$*" >&2; }
die() { say "$@"; exit 1; }

# --- Debian packages ---------------------------------------------------------------------------

# Print the command prefix that gains root, or fail if there is none.
root_prefix() {
    if [ "$(id -u)" -eq 0 ]; then
        return 0
    elif command -v sudo >/dev/null && { sudo -n true 2>/dev/null || [ -t 0 ]; }; then
        echo sudo
    else
        return 1
    fi
}

apt_install() {
    local sudo
    command -v apt-get >/dev/null || { say "no apt-get here; please install: $*"; return 1; }
    sudo=$(root_prefix) || { say "not root and no sudo; please run: apt-get install $*"; return 1; }
    say "installing these Debian packages on this machine, with their dependencies: $*"
    # A package list that cannot be refreshed may still be good enough to install from.
    $sudo apt-get -qq update </dev/null || say "apt-get update failed; trying with the lists that are here"
    $sudo env DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends "$@" \
        </dev/null >/dev/null
}

missing_packages() {
    local package
    for package in "$@"; do
        dpkg-query -W -f '${Status}' "$package" 2>/dev/null | grep -q 'ok installed' || echo "$package"
    done
}

stop_service() {
    local sudo name=${1%-server}
    name=${name/openssh/ssh}
    sudo=$(root_prefix) && [ -z "$(missing_packages "$1")" ] || return 0
    { $sudo update-rc.d "$name" disable && $sudo invoke-rc.d "$name" stop; } >/dev/null 2>&1 ||
        say "could not turn off the $name service; please run: systemctl disable --now $name"
}

install_test_packages() {
    local missing service
    command -v dpkg-query >/dev/null || { say "not a Debian system; tests use: $*"; return 0; }
    mapfile -t missing < <(missing_packages "$@")
    say "these tests use the following Debian packages: $*"
    [ "${#missing[@]}" -gt 0 ] || return 0
    # Without the packages the tests that need them skip, each naming its tool; CI fails instead.
    apt_install "${missing[@]}" || [ "${CI:-}" != true ] || die "test packages are missing: ${missing[*]}"
    # A service that was installed before is not ours to stop.
    for service in "${SERVICES[@]}"; do
        [[ " ${missing[*]} " != *" $service "* ]] || stop_service "$service"
    done
}

pymesos_fingerprint() { { pwd; "$DEBIAN_PYTHON" --version; cat "$PYMESOS_PINS"; } | sha256sum; }

make_pymesos() {
    "$DEBIAN_PYTHON" -m venv --clear --system-site-packages --without-pip "$PYMESOS" &&
        "$VENV/bin/python" -m pip --disable-pip-version-check --python "$PYMESOS/bin/python" \
            install -qq --no-deps --ignore-installed --requirement "$PYMESOS_PINS"
}

# The environment of tests/kit/pymesos. Without it its tests skip; CI fails instead.
install_pymesos() {
    local stamp=$PYMESOS/.setup-stamp
    "$DEBIAN_PYTHON" -c 'import http_parser' 2>/dev/null || return 0
    [ "$(cat "$stamp" 2>/dev/null)" != "$(pymesos_fingerprint)" ] || return 0
    say "installing pymesos into $PYMESOS"
    if make_pymesos; then
        pymesos_fingerprint >"$stamp"
    else
        rm -rf "$PYMESOS"
        [ "${CI:-}" != true ] || die "pymesos, which tests need, cannot be installed"
    fi
}

# Install Python packages into .cache/$1. They run in tasks, so they stay out of .venv.
install_for_tasks() {
    local target=.cache/$1
    shift
    [ ! -d "$target" ] || return 0
    say "installing $* into $target"
    "$DEBIAN_PYTHON" -m venv --without-pip "$target" &&
        "$VENV/bin/python" -m pip --disable-pip-version-check --python "$target/bin/python" \
            install -qq --no-compile "$@" && return 0
    rm -rf "$target"
    [ "${CI:-}" != true ] || die "cannot install $*, which tests need"
}

# Install the program $1 from conda-forge into .cache/$1. $2 is the version, as in "=2.11".
install_from_conda_forge() {
    [ ! -x ".cache/$1/bin/$1" ] || return 0
    command -v micromamba >/dev/null || { say "no micromamba here; the tests of $1 will skip"; return 0; }
    say "installing $1 into .cache/$1"
    micromamba create --quiet --yes --prefix "$PWD/.cache/$1" --override-channels --channel conda-forge \
        "$1${2:-}" </dev/null >/dev/null && return 0
    rm -rf ".cache/$1"
    [ "${CI:-}" != true ] || die "$1, which tests need, cannot be installed"
    say "$1 cannot be installed; its tests will skip"
}

install_programs() {
    install_from_conda_forge traefik "=$TRAEFIK_VERSION"
    install_from_conda_forge conda
    install_from_conda_forge uv
    install_from_conda_forge redis-server
}

# --- Python ------------------------------------------------------------------------------------

PYTHON_VERSION=$(<.python-version)
readonly PYTHON_VERSION

is_supported() {
    "$1" -c 'import sys; sys.exit(sys.version_info[:2] < tuple(map(int, sys.argv[1].split("."))))' \
        "$PYTHON_VERSION" >/dev/null 2>&1
}

# Print the interpreter without symbolic links. A link may lead through a home directory, which
# tasks that run as other users cannot enter.
find_python() {
    local python=${PYTHON:-python$PYTHON_VERSION}
    is_supported "$python" ||
        die "$python is missing or older than Python $PYTHON_VERSION;" \
            "install it (uv python install $PYTHON_VERSION) or set PYTHON=/path/to/python"
    "$python" -c 'import os, sys; print(os.path.realpath(sys.executable))'
}

# Debian's Python can put pip into a new environment only if python3-venv is installed. Download
# Debian's wheel of pip instead, with package lists of our own, which needs no root.
download_pip() (
    directory=$PWD/.cache/pip-wheel
    apt=(apt-get -qq -o "Dir::State::Lists=$directory/lists" -o "Dir::Cache=$directory/cache"
         -o "APT::Sandbox::User=$(id -un)")
    trap 'rm -rf "$directory"' EXIT
    mkdir -p "$directory"/{lists,cache/archives}/partial &&
        "${apt[@]}" update </dev/null >/dev/null &&
        (cd "$directory" && "${apt[@]}" download python3-pip-whl && dpkg-deb --extract ./*.deb .) &&
        wheel=$(echo "$directory"/usr/share/python-wheels/pip-*.whl) &&
        "$VENV/bin/python" "$wheel/pip" install -qq --no-index "$wheel"
)

# --- The virtual environment -------------------------------------------------------------------

# Hash the inputs of the installation; tool settings in pyproject.toml do not count.
fingerprint() {
    {
        pwd
        awk '/^\[/ { keep = /^\[(build-system|project|tool\.setuptools)/ } keep' pyproject.toml
        cat .python-version constraints.txt tools/setup.sh mesos_py/version.py
    } | sha256sum
}

up_to_date() { [ -x "$VENV/bin/python" ] && [ "$(cat "$1" 2>/dev/null)" = "$(fingerprint)" ]; }

make_venv() {
    local python
    if is_supported "$VENV/bin/python" && "$VENV/bin/python" -c 'import pip' 2>/dev/null; then
        return
    fi
    python=$(find_python)
    say "creating $VENV with $("$python" --version) ($python)"
    "$python" -m venv --clear --without-pip "$VENV"
    "$VENV/bin/python" -m ensurepip --default-pip >/dev/null 2>&1 || download_pip ||
        die "$python has no ensurepip module; install python3-venv or set PYTHON=/path/to/python"
}

pip_install() { "$VENV/bin/python" -m pip --disable-pip-version-check install -qq --no-compile "$@"; }

# uv is ten times faster than pip but ignores pip's settings, so use it only with the default index.
# No cache: uv can build PySpark again for each environment, and it keeps every build, at 2 GB each.
# uv also leaves lock files in the temporary directory.
uv_install() {
    ! "$VENV/bin/python" -m pip config list | grep -qE '\.(no-)?index[-=]' &&
        pip_install --constraint constraints.txt uv &&
        mkdir -p .cache/tmp &&
        TMPDIR=$PWD/.cache/tmp "$VENV/bin/uv" pip install --quiet --no-cache --python "$VENV/bin/python" \
            --config-settings-package "$UNCOMPRESSED_PYSPARK" "$@"
}

install_package() {
    say "installing mesos-py[$1] into $VENV"
    # The build back end is pinned like the rest, hence no isolated build with the newest one.
    pip_install --constraint constraints.txt setuptools
    # compat: a plain path entry. The default, an import hook, costs every Python start 10-20 ms.
    local args=(--constraint constraints.txt --no-build-isolation --config-settings editable_mode=compat
                --editable ".[$1]")
    uv_install "${args[@]}" || pip_install "${args[@]}"
    # The installers would compile on one core. Some packages ship files that are not valid Python.
    "$VENV/bin/python" -m compileall -q -j 0 -x "$UNCOMPILED" "$VENV/lib" >/dev/null || true
}

# PySpark takes about as long to install as everything else, and `make test` does not need it.
install_spark() {
    local args=(--constraint constraints.txt --no-build-isolation pyspark)
    ! up_to_date "$SPARK_STAMP" || return 0
    say "installing PySpark into $VENV"
    uv_install "${args[@]}" || pip_install "${args[@]}"
    fingerprint >"$SPARK_STAMP"
}

# Many container images set PYTHONDONTWRITEBYTECODE, which makes every process recompile its imports:
# a third of agent start-up time. Syntax errors are left for the linters to report.
compile_sources() {
    "$VENV/bin/python" -m compileall -q -j 0 mesos_py master agent frameworks >/dev/null || true
}

main() {
    local packages=() extra=dev stamp=$STAMP started=$SECONDS
    case "${1:-}" in
        '') ;;
        --for-demo) extra=mapreduce stamp=$DEMO_STAMP ;;
        --with-spark) ;;
        --with-test-packages) packages=("${TEST_PACKAGES[@]}") ;;
        --with-vm-packages) packages=("${VM_PACKAGES[@]}") ;;
        --with-slurm-packages) packages=("${SLURM_PACKAGES[@]}") ;;
        *) die "unknown argument: $1 (known: --for-demo, --with-spark, --with-test-packages, --with-vm-packages, --with-slurm-packages)" ;;
    esac
    # One set-up at a time in one working copy; the lock goes with the process.
    exec 9<"tools/setup.sh"
    flock 9
    if ! up_to_date "$STAMP" && ! up_to_date "$stamp"; then
        make_venv
        rm -f "$STAMP" "$DEMO_STAMP"
        install_package "$extra"
        fingerprint >"$stamp"
        say "ready after $((SECONDS - started)) s"
    fi
    compile_sources &
    # Each of these installers uses one core, and spends part of its time downloading.
    local installers=() pid failed=0
    if [[ ${1:-} = --with-* ]]; then
        install_spark &
        installers+=($!)
    fi
    if [ "${1:-}" = --with-test-packages ]; then
        install_programs &
        installers+=($!)
    fi
    if [ "${#packages[@]}" -gt 0 ]; then
        install_test_packages "${packages[@]}"
        install_pymesos
    fi
    if [ "${1:-}" = --with-test-packages ]; then
        install_for_tasks jupyter "jupyterlab==$JUPYTER_VERSION"
        install_for_tasks tensorboard "tensorboard==$TENSORBOARD_VERSION"
        install_for_tasks web-stack "${WEB_STACK[@]}"
    fi
    for pid in "${installers[@]}"; do wait "$pid" || failed=1; done
    wait
    return "$failed"
}

main "$@"
