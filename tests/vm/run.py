"""Runner for `make test-current` and `make test-vm`. See tests/vm/README.md.

python -m tests.vm.run [--only vm|chroot] [--tests 'PATH...'] [-- PYTEST ARGUMENT...]
"""

from __future__ import annotations

import argparse
import re
import shlex
import signal
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Final

from tests.kit import vm

# Tests that need the image's kernel or systemd. Emulation makes them ten times slower.
VM_TESTS: Final = (
    "tests/vm",
    "tests/system/agent/test_cgroups.py",
    "tests/system/agent/test_default_limits.py",
    "tests/system/agent/test_devices.py",
    "tests/system/agent/test_neighbours.py",
    "tests/system/agent/test_private_loopback.py",
    "tests/system/images/test_containers.py",
    "tests/system/torque/test_torque.py::test_slurm_job_wider_than_the_running_nodes_completes",
)
_LAUNCHER_TEST: Final = (
    "tests/unit/agent/os_level/test_signalling.py::"
    "test_program_behind_a_real_launcher_gets_its_notice_and_saves"
)
# Tests that need only the image's programs.
CHROOT_TESTS: Final = (
    *("tests/system/docker", "tests/system/deploy", "tests/system/torque", "tests/system/mpi"),
    *("tests/integration/mpi", "tests/integration/webfarm", "tests/integration/agent/image_store"),
    "tests/unit",
    # The image lacks the packages that these need.
    "--ignore=tests/unit/frameworks/flow",
    "--ignore=tests/unit/bench/test_flow_figures.py",
    # The image has no mrjob.
    "--ignore=tests/unit/frameworks/mapreduce/hadoop/test_log4j.py",
    "--ignore=tests/unit/frameworks/mapreduce/hadoop/test_main.py",
    # These launchers come from conda-forge, not from the image.
    *(f"--deselect={_LAUNCHER_TEST}[{name}" for name in ("uv", "conda", "micromamba")),
    # The image has no Prometheus.
    "--ignore=tests/unit/deploy/test_monitoring.py",
)
PACKAGES: Final = (
    *("linux-image-cloud-amd64", "systemd", "python3", "docker.io", "docker-compose"),
    *("zookeeper", "slurm-wlm", "openmpi-bin", "mpich", "haproxy", "runc", "skopeo", "umoci"),
)
VERSIONS: Final = (
    "echo Debian $(cat /etc/debian_version); "
    f"dpkg-query --show --showformat '${{Package}} ${{Version}}\\n' {' '.join(PACKAGES)}"
)
# With CI=true, a missing requirement fails a test instead of skipping it.
PYTEST: Final = "CI=true MPI_OPENMPI=all python -m pytest -q -p no:cacheprovider --basetemp /tmp/t"
# Under emulation, starting a cluster takes minutes.
PYTEST_IN_VM: Final = f"{PYTEST} -o faulthandler_timeout=1200"
WITHIN_S: Final = 3600
NO_TESTS_SELECTED: Final = 5


def verdict(result: vm.Result) -> tuple[bool, str]:
    """Return whether a pytest run is acceptable, and its summary line."""
    lines = re.findall(
        r"^[= ]*((?:\d+ \w+|no tests ran).* in [\d.]+s.*?)[= ]*$", result.output, re.M
    )
    if result.status is None or not lines:
        return False, "did not finish"
    return result.status in (0, NO_TESTS_SELECTED) and "skipped" not in lines[-1], lines[-1]


def main() -> int:
    parser = argparse.ArgumentParser()
    parser.add_argument("--only", choices=("vm", "chroot"))
    parser.add_argument("--tests", type=shlex.split, default=[], help="replaces the default paths")
    parser.add_argument("pytest_arguments", nargs="*")
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    started, results = time.monotonic(), {}

    def script(pytest: str, default: tuple[str, ...]) -> str:
        return f"{pytest} {shlex.join([*options.pytest_arguments, *(options.tests or default)])}"

    with ExitStack() as stack:
        # An emulated machine keeps one core busy, so the chroot runs at the same time.
        booted = None
        if options.only != "chroot":
            machine = stack.enter_context(vm.Guest(echo=options.only == "vm"))
            say(f"vm, accelerator {vm.accelerator()}")
            thread = stack.enter_context(ThreadPoolExecutor(1))
            stack.callback(machine.interrupt)
            booted = thread.submit(machine.run_in_vm, script(PYTEST_IN_VM, VM_TESTS), WITHIN_S)
        chroot = stack.enter_context(vm.Guest())
        if options.only != "vm":
            say("chroot")
            results["chroot"] = chroot.run_in_chroot(script(PYTEST, CHROOT_TESTS), WITHIN_S)
        if booted is not None:
            results["vm"] = booted.result()
            if options.only is None:
                say(f"vm\n{results['vm'].output}")
        say("versions")
        chroot.run_in_chroot(VERSIONS, 60)
    passed = any(result.status == 0 for result in results.values())
    for name, result in results.items():
        acceptable, summary = verdict(result)
        passed &= acceptable
        say(f"{name}: {summary}")
    say(f"{'passed' if passed else 'FAILED'} in {time.monotonic() - started:.0f} s")
    return 0 if passed else 1


def say(text: str) -> None:
    print(f"== {text}", flush=True)  # noqa: T201


if __name__ == "__main__":
    sys.exit(main())
