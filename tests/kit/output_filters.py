"""Scripts that exit while a background filter still holds their output."""

EXPECTED = "".join(f"{number}\n" for number in range(1, 1001))
# Each script prints EXPECTED, in bash and in the shell of BusyBox.
FILTERED = {
    "tee": "exec > >(tee log); seq 1000",
    "holds-everything": "exec > >(sort -n); seq 1000",
    "slow": "exec > >(sleep 2.5; cat); seq 1000",
    "pipeline": "exec > >(cat | sort -n); seq 1000",
    "nested": "exec > >(sort -n) 2>&1; exec > >(sleep 0.2; cat) 2>&1; seq 1000",
    "named-pipe": "mkfifo pipe; sort -n < pipe & exec > pipe; seq 1000",
    "writes-elsewhere": "exec 3>&1 >file 2>&1; exec > >(sleep 0.5; cat >&3); seq 1000",
    "replaces-its-input": "exec > >(cat > file; exec sort -n < file); seq 1000",
    "opens-a-named-pipe": "mkfifo p; (exec 3<p; sleep 0.5; cat <&3) & seq 1000 > p",
    "daemon-keeps-the-pipe-open": "exec > >(sort -n); sleep 600 & seq 1000",
    "busy-daemon": "exec > >(sort -n); while :; do :; done & seq 1000",
}
