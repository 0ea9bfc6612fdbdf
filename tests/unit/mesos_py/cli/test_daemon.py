"""The behaviour that long-running commands share."""

import datetime
import errno
import subprocess
import sys
from unittest.mock import Mock

import pytest

from agent.checkpoint.store import Checkpoint
from agent.devices.flags import DeviceFlags
from agent.devices.manager import DeviceManager
from agent.health.processes import check_script
from agent.usage.network import check_interface
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.exit_codes import Exit, of_error
from mesos_py.cli.daemon import files_may_appear, unattended
from mesos_py.config.textfiles import read_text
from mesos_py.errors import HostNotReady, InvalidValue, MesosPyError
from mesos_py.resources import Resources
from mesos_py.security.authority import Authority
from mesos_py.security.reloading import Reloadable
from mesos_py.security.tls import certificates
from mesos_py.transport import rpc
from tests.kit.cluster import MESOS_PY

FLOOD = """
import select, sys
from mesos_py.cli.daemon import log, logs, unattended
from mesos_py.telemetry import background_writer
background_writer.MAX_QUEUED_BYTES, background_writer.CLOSE_TIMEOUT_S = 200_000, 0.01
logs.setup()
with unattended():
    for _ in range(1000):
        log.info("x" * 1000)
    print("flooded", flush=True)
    while not select.select([0], [], [], 0.01)[0]:
        log.info("more")
print("last words", file=sys.stderr)
"""


@pytest.mark.parametrize("reader_resumes", [False, True])
def test_blocked_stderr_stops_neither_the_daemon_nor_its_exit(reader_resumes):
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([sys.executable, "-c", FLOOD], **pipes) as process:
        assert process.stdout.readline() == b"flooded\n"
        if reader_resumes:
            assert any(b"log lines dropped" in line for line in process.stderr)
            process.communicate()
        process.stdin.close()
        assert process.wait() == 0


def caused_by(number, *path):
    error = InvalidValue("work-dir", "/w", "is unusable")
    error.__context__ = OSError(number, "", *path)
    return error


@pytest.mark.parametrize(
    ("make", "code"),
    [
        (lambda: rpc.bind_error("192.0.2.1", 0), Exit.NEGATIVE),
        (lambda: check_interface("nonesuch0"), Exit.NEGATIVE),
        (lambda: caused_by(errno.ENOSPC), Exit.NEGATIVE),
        (lambda: caused_by(errno.ENOTDIR), Exit.USAGE),
    ],
)
def test_only_permanent_start_up_errors_exit_with_the_usage_code(make, code):
    with pytest.raises(MesosPyError) as caught, unattended():
        raise make()
    assert of_error(caught.value) == code


def check_devices(directory, devices):
    flags = DeviceFlags(devices=(devices,), cdi_spec_dirs=(str(directory),))
    DeviceManager(flags, enforced=False).check(Resources.of(cpus=1))


@pytest.mark.parametrize(
    ("make", "code"),
    [
        (lambda path: read_text("config", path / "absent"), Exit.NEGATIVE),
        (lambda path: read_text("config", path), Exit.USAGE),
        (lambda path: caused_by(errno.EACCES, "key.pem"), Exit.NEGATIVE),
        (lambda path: caused_by(errno.EACCES), Exit.USAGE),
        (lambda path: DirectoryLock(path / "dangling"), Exit.NEGATIVE),
        (lambda path: DirectoryLock(path / "checkpoint.sqlite"), Exit.USAGE),
        (lambda path: check_script(path / "absent"), Exit.NEGATIVE),
        (lambda path: check_devices(path, "gpus=nvidia.com/gpu"), Exit.NEGATIVE),
        (lambda path: check_devices(path, "gpus"), Exit.USAGE),
        (Checkpoint, Exit.USAGE),
    ],
)
def test_daemon_that_starts_at_boot_is_restarted_for_what_can_still_appear(tmp_path, make, code):
    (tmp_path / "dangling").symlink_to("unmounted/work")
    (tmp_path / "checkpoint.sqlite").write_text("not a database")
    with pytest.raises(MesosPyError) as caught, files_may_appear(), unattended():
        raise make(tmp_path)
    assert of_error(caught.value) == code


@pytest.mark.long
@pytest.mark.parametrize(("kind", "flag"), [("master", "--config="), ("agent", "--master=file://")])
def test_daemon_with_a_missing_settings_file_exits_with_1(tmp_path, kind, flag):
    argv = [*MESOS_PY, kind, f"{flag}{tmp_path}/absent", f"--work-dir={tmp_path}/work"]
    ended = subprocess.run(argv, capture_output=True, text=True, timeout=60)
    assert (ended.returncode, "No such file" in ended.stderr) == (1, True)


def test_certificate_from_the_future_is_loaded_once_it_is_valid(tmp_path):
    load = Mock(side_effect=["old", HostNotReady("cert", "", "is not valid yet"), "new"])
    source = Reloadable("certificates", [tmp_path / "cert"], load)
    (tmp_path / "cert").touch()
    assert [source.refresh() for _ in range(3)] == [False, True, False]
    assert (source.value, source.error) == ("new", None)


@pytest.mark.extended
@pytest.mark.parametrize("kind", ["master", "agent"])
def test_daemon_whose_clock_is_behind_its_certificate_can_be_restarted(tmp_path, monkeypatch, kind):
    monkeypatch.setattr(certificates, "_SKEW", datetime.timedelta(hours=-5))
    identity = Authority.create(tmp_path / "security", ["127.0.0.1"]).directory / "master"
    argv = [*MESOS_PY, kind, f"--security-dir={identity}", f"--work-dir={tmp_path}/work"]
    argv += ["--master=127.0.0.1:1"] if kind == "agent" else []
    ended = subprocess.run(argv, capture_output=True, text=True, timeout=60)
    assert (ended.returncode, "check the clock" in ended.stderr) == (1, True)
