#!/bin/sh
# Start systemd as PID 1 in ROOT. Must run in new mount, PID, UTS, IPC and cgroup namespaces.
#
#   boot.sh ROOT HOSTNAME CHECKOUT SITE_PACKAGES
set -eu
export PATH=/usr/sbin:/usr/bin
cd "$1"
mount --bind . .
cd "$1"
hostname "$2"
mount --bind -o ro /usr usr
mount --bind local usr/local
if [ -d opt/checkout ]; then
    mount --bind -o ro "$3" opt/checkout
    mount --bind -o ro "$4" opt/packages
else
    for python in usr/bin/python*; do
        [ -L "$python" ] || mount --bind -o ro usr/bin/false "$python"
    done
fi
while read -r target source; do
    mount --bind "$source" "$target"
done <mounts
# The distribution's units would set up devices and kernel settings, which the real host owns.
mount --bind units usr/lib/systemd/system
mount -t tmpfs tmpfs usr/lib/systemd/system-generators
mount -t tmpfs -o mode=755 tmpfs run
mount -t tmpfs -o mode=755 tmpfs dev
cp -a /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty dev
mkdir dev/pts dev/shm
mount -t devpts -o newinstance,gid=5,mode=620,ptmxmode=666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
mount -t proc proc proc
mount --bind -o ro proc/sys proc/sys
cat /proc/sys/kernel/random/uuid >run/boot_id
mount --bind run/boot_id proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs sys

# In a cgroup namespace, these mounts show only the machine's own groups.
cgroups=$(grep -E '^[^ ]+ /sys/fs/cgroup[^ ]* cgroup2? ' /proc/mounts)
[ -e /sys/fs/cgroup/cgroup.controllers ] || mount -t tmpfs -o mode=755 tmpfs sys/fs/cgroup
echo "$cgroups" | while read -r _ path type options _; do
    mkdir -p ".$path"
    mount -t "$type" -o "$options" cgroup ".$path"
done
[ -e /sys/fs/cgroup/cgroup.controllers ] || mount -o remount,bind,ro sys/fs/cgroup

pivot_root . mnt
umount --lazy /mnt
mount --make-rshared /
exec env -i container=test setpriv --bounding-set=-sys_module,-sys_time,-sys_rawio,-audit_control \
    /usr/lib/systemd/systemd --unit=multi-user.target
