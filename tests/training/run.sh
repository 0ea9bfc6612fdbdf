#!/usr/bin/env bash
# Install PyTorch, accelerate, Lightning and Ray into .cache, and test training without a network.
#
#   tests/training/run.sh [PYTEST ARGUMENT]...
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/../.."
export TRAINING_VENV=$PWD/.cache/training
[ -x "$TRAINING_VENV/bin/pip" ] || "${TRAINING_PYTHON:-.venv/bin/python}" -m venv "$TRAINING_VENV"
"$TRAINING_VENV/bin/pip" --disable-pip-version-check install -q \
    torch==2.16.0 accelerate==1.16.0 lightning==2.6.6 ray==2.61.0 numpy==2.5.5 \
    'jsonargparse[signatures]==4.55.0'  # Lightning 2.6 does not work with version 5
exec tools/isolated.sh .venv/bin/python -m pytest tests/training "$@"
