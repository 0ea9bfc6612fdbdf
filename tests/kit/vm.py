"""A Debian 13 system with this checkout installed, as a virtual machine or a chroot.

    with Guest() as guest:  # builds the image if needed
        status, output = guest.run_in_vm("python -m pytest tests/vm", within_s=600)

Neither has a network, and neither changes the image, so several can run at once.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import time
import tomllib
from collections.abc import Callable
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple, Self

ROOT: Final = Path(__file__).parents[2]
CACHE: Final = ROOT / ".cache" / "vm"
SCRIPTS: Final = ROOT / "tests" / "vm"
# Installed besides the base dependencies. Spark, the browser and the flow solvers are not.
EXTRAS: Final = ("docker", "dask", "notify", "mapreduce", "rdd", "webhdfs", "plot")
TEST_TOOLS: Final = (
    *("setuptools", "pytest", "pytest-asyncio", "pytest-xdist", "hypothesis"),
    *("mrjob", "networkx", "pyyaml", "grimp", "joblib"),
)
_INSTALL: Final = """
set -e
ln -s /opt/mesos-py .venv
pip install --quiet --no-index --no-deps --no-build-isolation \\
    --config-settings editable_mode=compat --editable .
python -m compileall -q mesos_py master agent frameworks tests/kit >/dev/null || true
"""
_KVM_BOOTS_WITHIN_S: Final = 10
_STOPS_WITHIN_S: Final = 30
_STAGE: Final = "VM-STAGE"


class Result(NamedTuple):
    # None if the script did not finish.
    status: int | None
    output: str


class Guest:
    """A private, writable layer over the image, with a copy of the checkout in /src."""

    def __init__(self, *, echo: bool = True) -> None:
        """Create the guest. With `echo`, scripts' output is also printed as it arrives."""
        self._echo = echo
        self._interrupted = threading.Event()

    def interrupt(self) -> None:
        """Stop the current script from another thread."""
        self._interrupted.set()

    def __enter__(self) -> Self:
        build = [SCRIPTS / "image.sh", CACHE, sys.executable, *_requirements()]
        subprocess.run(build, check=True, stdin=subprocess.DEVNULL)
        with contextlib.ExitStack() as stack:
            # Keeps image.sh from changing the image under this guest.
            fcntl.flock(stack.enter_context((CACHE / "in-use").open("w")), fcntl.LOCK_SH)
            self._scratch = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=CACHE)))
            _copy_checkout(self._scratch / "upper" / "src")
            if self.run_in_chroot(_INSTALL, 300).status != 0:
                raise RuntimeError("cannot install the checkout in the image")
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    @property
    def files(self) -> Path:
        """The directory whose contents are laid over the guest's root."""
        return self._scratch / "upper"

    def run_in_chroot(self, script: str, within_s: float) -> Result:
        """Run a shell script on the host's kernel, in private namespaces."""
        command = [ROOT / "tools" / "isolated.sh", "unshare", "--mount", "--uts", "--ipc"]
        command += [SCRIPTS / "enter.sh", CACHE / "root", self._scratch, "sh", "-c", script]
        return _run(command, within_s, self._echo, self._interrupted)

    def run_in_vm(self, script: str, within_s: float, *, parallel: bool = False) -> Result:
        """Boot, run a shell script as a systemd service, and power off.

        With `parallel`, the CPUs of an emulated machine do not slow each other.
        """
        self.pack(script, payload := self._scratch / "payload.tar")
        disk = f"file={CACHE / 'disk.img'},format=raw,snapshot=on"
        command = _machine(accelerator(), disk, payload, "multi" if parallel else "single")
        return _script_result(_run(command, within_s, self._echo, self._interrupted).output)

    def pack(self, script: str, payload: Path) -> None:
        """Write the disk from which a virtual machine takes the guest's files and its script."""
        (self.files / "payload.sh").write_text(script)
        subprocess.run(["tar", "-C", self.files, "-cf", payload, "."], check=True)


class SavedMachine:
    """A virtual machine that runs one long script in stages, with a snapshot before each stage.

    The clock of an emulated machine counts instructions, so that default timeouts hold however
    slow the emulation is.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._disk, self._payload = directory / "disk.qcow2", directory / "payload.tar"

    def create(self, guest: Guest, script: str) -> None:
        self.remove()
        self._directory.mkdir()
        guest.pack(script, self._payload)
        # A snapshot loads only with the accelerator that saved it.
        (self._directory / "accelerator").write_text(accelerator())
        overlay = ["-f", "qcow2", "-F", "raw", "-b", CACHE / "disk.img", self._disk]
        subprocess.run(["qemu-img", "create", "-q", *overlay], check=True)

    def remove(self) -> None:
        shutil.rmtree(self._directory, ignore_errors=True)

    def has_snapshot(self, stage: str) -> bool:
        listing = subprocess.run(["qemu-img", "snapshot", "-l", self._disk], capture_output=True)
        return stage in listing.stdout.decode().split()

    def run(self, start: str | None, end: str | None, within_s: float) -> Result:
        """Boot, or load the snapshot `start`. Save and stop when the script begins stage `end`."""
        accel = (self._directory / "accelerator").read_text()
        command = _machine(accel, f"file={self._disk},format=qcow2,cache=unsafe", self._payload)
        if accel == "tcg":
            command += ["-icount", "shift=0,sleep=off"]
        if start:
            command += ["-loadvm", start]
        if end and self.has_snapshot(end):
            subprocess.run(["qemu-img", "snapshot", "-d", end, self._disk], check=True)
        with (
            tempfile.TemporaryDirectory() as directory,
            socket.socket(socket.AF_UNIX) as monitor,
            (CACHE / "in-use").open("w") as in_use,
        ):
            fcntl.flock(in_use, fcntl.LOCK_SH)
            command += ["-monitor", f"unix:{directory}/monitor,server=on,wait=off"]

            def save() -> None:
                monitor.connect(f"{directory}/monitor")
                monitor.sendall(f"savevm {end}\nquit\n".encode())

            triggers = {f"{_STAGE} {end}": save} if end else {}
            return _script_result(_run(command, within_s, True, threading.Event(), triggers).output)


def begin_stage(name: str) -> None:
    """Tell the host, from inside a `SavedMachine`, that the previous stage has passed."""
    print(f"{_STAGE} {name}", flush=True)  # noqa: T201


def _machine(accel: str, disk: str, payload: Path, threads: str = "single") -> list[str | Path]:
    options = "root=/dev/vda rw quiet loglevel=1 systemd.show_status=0 mitigations=off"
    options += " systemd.mask=serial-getty@ttyS0.service systemd.mask=getty.target"
    # Tests of disk limits need /tmp on a disk.
    options += " systemd.mask=tmp.mount"
    if accel == "tcg":
        # The kernel can panic after a cmpxchg16b instruction that QEMU 7.2 emulates.
        options += " clearcpuid=cx16"
    return [
        *_qemu(accel, options, threads),
        *("-initrd", CACHE / "initrd", "-drive", f"{disk},if=virtio"),
        *("-drive", f"file={payload},format=raw,if=virtio,readonly=on"),
    ]


def _script_result(output: str) -> Result:
    reported = re.search(r"^VM-STATUS (\d+)$", output, re.MULTILINE)
    return Result(int(reported[1]) if reported else None, output)


@cache
def accelerator() -> str:
    """Return "kvm" if the kernel boots with it, else "tcg" (software emulation).

    Some nested hypervisors offer /dev/kvm but cannot run an unmodified kernel.
    """
    try:
        probe = subprocess.run(
            _qemu("kvm", ""),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_KVM_BOOTS_WITHIN_S,
        )
    except subprocess.TimeoutExpired:
        return "tcg"
    return "kvm" if b"Unable to mount root fs" in probe.stdout else "tcg"


def _qemu(accel: str, options: str, threads: str = "single") -> list[str | Path]:
    # With a thread per emulated CPU, the kernel can crash while it patches its own code.
    accel, cpu = ("kvm", "host") if accel == "kvm" else (f"tcg,thread={threads}", "Nehalem")
    return [
        *("qemu-system-x86_64", "-accel", accel, "-cpu", cpu, "-m", "6144", "-smp", "2"),
        *("-display", "none", "-no-reboot", "-nodefaults", "-serial", "stdio"),
        *("-device", "virtio-rng-pci", "-kernel", CACHE / "kernel"),
        *("-append", f"console=ttyS0 panic=-1 {options}"),
    ]


def _requirements() -> list[str]:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    extras = [each for name in EXTRAS for each in project["optional-dependencies"][name]]
    return sorted({*project["dependencies"], *extras, *TEST_TOOLS})


def _copy_checkout(target: Path) -> None:
    """Copy the files that git tracks or would add."""
    listing = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "-z"]
    names = subprocess.run(listing, cwd=ROOT, check=True, capture_output=True, text=True).stdout
    for name in names.split("\0"):
        if (ROOT / name).is_file():
            (target / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy2(ROOT / name, target / name)


def _run(
    command: list[str | Path],
    within_s: float,
    echo: bool,
    stop: threading.Event,
    triggers: dict[str, Callable[[], None]] | None = None,
) -> Result:
    """Run a command. End it with SIGINT before SIGKILL, so that tests can clean up.

    Each function in `triggers` is called once, when its key appears in the output.
    """
    output, pending = bytearray(), dict(triggers or {})
    with subprocess.Popen(
        command,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    ) as process:

        def read(descriptor: int) -> None:
            while chunk := os.read(descriptor, 65536):
                output.extend(chunk)
                for text in [each for each in pending if each.encode() in output]:
                    pending.pop(text)()
                if echo:
                    sys.stdout.buffer.write(chunk.replace(b"\r", b""))
                    sys.stdout.buffer.flush()

        assert process.stdout is not None
        reader = threading.Thread(target=read, args=(process.stdout.fileno(),), daemon=True)
        reader.start()
        deadline = time.monotonic() + within_s
        try:
            while (status := process.poll()) is None and not stop.wait(0.2):
                if time.monotonic() > deadline:
                    print(f"\ntimed out after {within_s:.0f} s", file=sys.stderr)  # noqa: T201
                    break
        finally:
            for number in (signal.SIGINT, signal.SIGKILL):
                with contextlib.suppress(ProcessLookupError, subprocess.TimeoutExpired):
                    os.killpg(process.pid, number)
                    process.wait(_STOPS_WITHIN_S)
            reader.join(_STOPS_WITHIN_S)
    return Result(status, output.decode(errors="replace").replace("\r", ""))
