name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
    inputs:
      nightly:
        description: Also run the nightly jobs
        type: boolean

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON((github.event_name == 'schedule' || inputs.nightly)
          && '[".ci/run", "make release-check"]' || '[".ci/run"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.command == 'make release-check' && 360 || 90 }}
    container:
      # The tests use Debian's packages. Ubuntu ships Chromium only as a snap, and its runner image
      # has a Docker that conflicts with docker.io.
      image: debian:12
      # The tests create namespaces and cgroups, and need an init that reaps orphans. They also
      # start dockerd under /tmp, whose storage cannot be on the container's overlay file system.
      options: --privileged --init --cgroupns=host --shm-size=1g --volume /tmp
    env:
      LANG: C.UTF-8
    steps:
      # Without git, the checkout would be an archive with no history.
      - name: Install the build tools
        run: |
          apt-get update
          apt-get install -y --no-install-recommends \
            build-essential bzip2 ca-certificates curl git procps
          chmod 1777 /tmp
          git config --system --add safe.directory "$GITHUB_WORKSPACE"
        env:
          DEBIAN_FRONTEND: noninteractive
      - uses: actions/checkout@v5
        with:
          # The upgrade tests install earlier releases from the history.
          fetch-depth: 0
          persist-credentials: false
      # The tests take Traefik and the portable builds of Python from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          init-shell: none
          micromamba-binary-path: /usr/local/bin/micromamba
      # Tasks run as other users, who must be able to execute the interpreter.
      - name: Install Python
        run: |
          version=$(cat .python-version)
          micromamba create --yes --prefix /opt/python --override-channels --channel conda-forge "python=$version"
          ln -s "/opt/python/bin/python$version" /usr/local/bin
      - run: ${{ matrix.command }}
      - name: Keep the release check's results and logs
        if: always() && matrix.command == 'make release-check'
        uses: actions/upload-artifact@v4
        with:
          name: release-check
          path: .cache/release-check
          include-hidden-files: true
