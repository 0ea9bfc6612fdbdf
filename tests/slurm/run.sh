#!/usr/bin/env bash
# Install Slurm's clients into .cache, and test them against mesos-py without a network. Needs root.
# SLURM_CLIENTS_VENV names an existing environment with tests/slurm/requirements.txt instead.
#
#   tests/slurm/run.sh [PYTEST ARGUMENT]...
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export PIP_NO_CACHE_DIR=1 PIP_DISABLE_PIP_VERSION_CHECK=1
readonly PINS=tests/slurm/requirements.txt
# The clients run as an unprivileged user.
umask 022

if [ -z "${SLURM_CLIENTS_VENV:-}" ]; then
    export SLURM_CLIENTS_VENV=$PWD/.cache/slurm-clients
    [ -x "$SLURM_CLIENTS_VENV/bin/pip" ] || .venv/bin/python -m venv "$SLURM_CLIENTS_VENV"
    "$SLURM_CLIENTS_VENV/bin/pip" install -q -r "$PINS"
fi

# PSI/J's tests are only in its source distribution.
psij=$(grep '^psij-python==' "$PINS")
export PSIJ_SOURCE=$PWD/.cache/${psij/==/-}
if [ ! -d "$PSIJ_SOURCE" ]; then
    "$SLURM_CLIENTS_VENV/bin/pip" download -q --no-deps --no-binary psij-python -d .cache "$psij"
    tar -xf "$PSIJ_SOURCE.tar.gz" --no-same-owner -C .cache
fi

# The nodes of a job reach each other by name. Only the tests see this file.
echo "127.0.0.1 localhost $HOSTNAME n1 n2" > .cache/slurm-hosts
exec unshare --mount sh -c 'mount --bind .cache/slurm-hosts /etc/hosts && exec "$@"' sh \
    tools/isolated.sh .venv/bin/python -m pytest tests/slurm "$@"
