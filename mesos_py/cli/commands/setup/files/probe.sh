# Print what `mesos-py setup hosts` must know about this host, and change nothing. Runs as root.
# Each fact is one line with a Base64 value, which the output of a login script cannot disturb.
PATH=$PATH:/usr/local/bin:/usr/sbin:/sbin
fact() {
    name=$1
    shift
    printf '\nfact %s %s\n' "$name" "$("$@" 2>/dev/null </dev/null | base64 -w0)"
}
gpus() {
    command -v nvidia-smi >/dev/null || return 0
    names=$(timeout -k 5 60 nvidia-smi --query-gpu=name --format=csv,noheader) || names=failed
    echo "$names"
}
tools() {
    for tool in tar gzip java; do
        if command -v $tool >/dev/null; then echo $tool; fi
    done
}
releases=$1 zookeeper=$2

fact hostname uname -n
fact addresses hostname -I
fact machine uname -m
fact libc getconf GNU_LIBC_VERSION
fact systemd ls -d /run/systemd/system
fact free_mb df --output=avail -m /opt "$releases"
fact releases ls "$releases"
fact tools tools
fact gpus gpus
fact zookeeper ls "${zookeeper:-/nonexistent}/lib"
fact master.joined ls /etc/mesos-py/master/join.token
fact keys ls /etc/mesos-py/cluster
fact agent.joined ls /etc/mesos-py/agent/cert.pem
for kind in master agent; do
    unit=/etc/systemd/system/mesos-py-$kind.service
    program=$(sed -n 's/^ExecStart=\([^ ]*\).*/\1/p' $unit 2>/dev/null) || true
    fact $kind.program echo "$program"
    fact $kind.release cat "${program%/python/bin/*}/release.json"
    fact $kind.config cat /etc/mesos-py/$kind.conf
    fact $kind.ca cat /etc/mesos-py/$kind/ca.pem
    fact $kind.manual grep -LF "$3" $unit /etc/mesos-py/$kind.conf /etc/mesos-py/$kind/$kind.conf
done
fact time date +%s
