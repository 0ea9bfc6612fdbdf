#!/usr/bin/env bash
# Build the Debian 13 test image in DIRECTORY: root/, disk.img, kernel and initrd. Each stage is
# rebuilt only when its inputs change. Needs root.
#
#   tests/vm/image.sh DIRECTORY PYTHON REQUIREMENT...
#
# PYTHON's pip downloads the requirements, so the host's index settings apply. Debian's Python is too
# old, so micromamba installs conda-forge's.
set -euo pipefail

readonly RELEASE=trixie VENV=/opt/mesos-py
readonly PACKAGES=(
    linux-image-cloud-amd64 systemd systemd-sysv dbus udev kmod procps e2fsprogs iproute2 iptables
    nftables ca-certificates git make gcc libc6-dev netbase openssl python3 python3-venv
    docker.io docker-cli docker-buildx docker-compose busybox-static zookeeper default-jre-headless
    slurm-wlm slurm-wlm-torque munge openmpi-bin libopenmpi-dev mpich libmpich-dev hpcc
    haproxy apache2-bin httperf wrk nghttp2-client runc skopeo umoci tini docker-registry zstd
    postgresql openssh-client sudo
)
# Tests start these daemons themselves.
readonly DISABLED=(docker.service docker.socket containerd.service haproxy.service munge.service
                   slurmctld.service slurmd.service docker-registry.service postgresql.service)

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
mkdir -p "$1"
directory=$(realpath "$1") python=$2 requirements=("${@:3}")
root=$directory/root constraints=$here/../../constraints.txt
readonly GUEST_PYTHON=$(<"$here/../../.python-version") GUEST_PREFIX=/opt/python

# Run a command in the image. Its mounts and processes end with its namespaces.
inside() {
    unshare --mount --pid --fork --kill-child --propagation private sh -ec '
        root=$1; shift
        mount -t proc proc "$root/proc"
        exec chroot "$root" env -i PATH=/usr/sbin:/usr/bin HOME=/root LANG=C.UTF-8 \
            DEBIAN_FRONTEND=noninteractive ${http_proxy:+"http_proxy=$http_proxy"} "$@"' sh "$root" "$@"
}

build_system() {
    local mirror
    mirror=$(apt-get indextargets --format '$(ORIGIN) $(SUITE) $(COMPONENT) $(REPO_URI)' 'Identifier: Packages' |
        awk '$1 == "Debian" && $2 !~ /-/ && $3 == "main" && !found++ { print $4 }')
    rm -rf --one-file-system "$root"
    # Without a mirror, as on Ubuntu, debootstrap uses its default.
    unshare --mount --propagation private \
        debootstrap --variant=minbase --include=ca-certificates "$RELEASE" "$root" ${mirror:+"$mirror"}
    printf '#!/bin/sh\nexit 101\n' | install -m 755 /dev/stdin "$root/usr/sbin/policy-rc.d"
    printf '%s\n' force-unsafe-io 'path-exclude=/usr/share/locale/*' >"$root/etc/dpkg/dpkg.cfg.d/image"
    inside apt-get update
    inside apt-get install -y --no-install-recommends "${PACKAGES[@]}"
    inside apt-get clean
    inside systemctl disable "${DISABLED[@]}"
    # Periodic jobs would compete with the tests.
    rm -rf "$root"/etc/systemd/system/timers.target.wants "$root"/var/lib/apt/lists/*
    : >"$root/etc/resolv.conf"
    echo debian13 >"$root/etc/hostname"
    printf '127.0.0.1 localhost\n127.0.1.1 debian13\n::1 localhost\n' >"$root/etc/hosts"
}

build_python() {
    rm -rf "$root$VENV" "$root$GUEST_PREFIX"
    micromamba create --yes --always-copy --prefix "$root$GUEST_PREFIX" --relocate-prefix "$GUEST_PREFIX" \
        --override-channels --channel conda-forge "python=$GUEST_PYTHON"
    "$python" -m pip download --disable-pip-version-check --only-binary :all: --python-version "$GUEST_PYTHON" \
        --constraint "$constraints" --dest "$root/wheels" "${requirements[@]}"
    inside "$GUEST_PREFIX/bin/python3" -m venv "$VENV"
    inside "$VENV/bin/pip" install --no-index --find-links /wheels "${requirements[@]}"
    rm -rf "$root/wheels"
}

build_disk() {
    install -m 755 "$here/init.sh" "$root/usr/local/sbin/run-payload"
    install -m 644 "$here/payload.service" "$root/etc/systemd/system/payload.service"
    inside systemctl enable payload.service
    cp "$root"/boot/vmlinuz-* "$directory/kernel"
    cp "$root"/boot/initrd.img-* "$directory/initrd"
    rm -f "$directory/disk.img"
    mke2fs -q -t ext4 -d "$root" "$directory/disk.img" 16G
}

# stage NAME INPUT...: run build_NAME if its code, its inputs or an earlier stage have changed.
stage() {
    local name=$1 started=$SECONDS
    stamp=$({ echo "${stamp:-}" "${@:2}"; declare -f "build_$name"; } | sha256sum)
    if [ "${rebuilt:-}" ] || [ "$(cat "$directory/$name.stamp" 2>/dev/null)" != "$stamp" ]; then
        echo "image: building stage '$name'; see $directory/$name.log" >&2
        # Wait for running guests.
        flock 8
        rm -f "$directory/$name.stamp"
        "build_$name" >"$directory/$name.log" 2>&1 </dev/null
        echo "$stamp" >"$directory/$name.stamp"
        echo "image: built stage '$name' in $((SECONDS - started)) s" >&2
        rebuilt=yes
    fi
}

exec 9>"$directory/lock" 8>"$directory/in-use"
flock 9
stage system "$RELEASE" "${PACKAGES[@]}" "${DISABLED[@]}"
stage python "$GUEST_PYTHON" "${requirements[@]}" "$(cat "$constraints")"
stage disk "$(cat "$here/init.sh" "$here/payload.service")"
