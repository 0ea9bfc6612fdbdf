#!/bin/sh
# Creates the database on the first start. The rename keeps an interrupted run from counting.
set -eu
[ -d data/pg ] && exit
rm -rf data/new
printenv PGPASSWORD | "$(pg_config --bindir)/initdb" -D data/new -U shop -E UTF8 -A scram-sha-256 --pwfile=/dev/stdin
mv data/new data/pg
sync data
