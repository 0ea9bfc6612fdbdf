name: Release

on:
  push:
    tags: ['v*']
  workflow_dispatch:

permissions:
  contents: read

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    # The runner's own compiler would link the master against a glibc that Rocky Linux 9 lacks.
    container: debian:12
    env:
      LANG: C.UTF-8
    steps:
      - name: Install the build tools
        run: |
          apt-get update
          apt-get install -y --no-install-recommends \
            build-essential bzip2 ca-certificates curl git
        env:
          DEBIAN_FRONTEND: noninteractive
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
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
      - run: make dist
      - name: Build the pure wheel, which installs on every supported Python
        run: MESOS_PY_COMPILED=0 .venv/bin/python -m pip wheel --no-deps --wheel-dir dist .
      - run: cd dist && sha256sum -- *.whl *.tar.gz > SHA256SUMS
      - uses: actions/upload-artifact@v4
        with:
          name: dist
          path: dist

  smoke-test:
    needs: build
    strategy:
      matrix:
        image: ['ubuntu:22.04', 'rockylinux:9']
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    container:
      image: ${{ matrix.image }}
      options: --init
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - name: Run a task with the compiled master
        run: |
          mkdir /opt/archive
          tar xf mesos-py-*.tar.gz -C /opt/archive --strip-components=1
          export PATH="/opt/archive/bin:$PATH" MESOS_PY_COMPILED=1
          mesos-py local -- mesos-py run true

  draft:
    if: github.ref_type == 'tag'
    needs: smoke-test
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v4
        with:
          name: dist
      - run: gh release create "$GITHUB_REF_NAME" --draft --notes 'See CHANGELOG.md.' ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
