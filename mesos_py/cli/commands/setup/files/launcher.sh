#!/bin/sh
# Resolve links, so that a process keeps using its own release after an upgrade. With -I, Python
# ignores PYTHONPATH, PYTHONHOME and the user's packages, but still passes the variables to tasks.
self=$(readlink -f -- "$0")
exec "${self%/*}/python3" -I "${self%/*}/../libexec/${self##*/}" "$@"
