"""Recorded output of each tested MPI launcher, and version detection."""

from dataclasses import replace
from pathlib import Path

import pytest

from frameworks.mpi.backends.base import Backend, Host, Launch
from frameworks.mpi.backends.mpich import Mpich
from frameworks.mpi.backends.openmpi import OpenMpi, OpenMpi5
from mesos_py import InvalidValue, MesosPyError

FIXTURES = Path(__file__).parents[3] / "fixtures"
LAUNCH = Launch([Host("a", 1), Host("b", 1)], "127.0.0.1", ["./ring"], b"TOKEN", ["agent"])
each_open_mpi = pytest.mark.parametrize("version", ["openmpi/4.1", "openmpi/5.0"])


def recorded(version: str, name: str) -> bytes:
    return (FIXTURES / version / name).read_bytes()


def detect(version: str) -> Backend:
    family = Mpich() if version.startswith("mpich") else OpenMpi()
    return family.for_version(recorded(version, "version.txt").decode())


def by_rank(backend: Backend, stream: str, data: bytes) -> dict[int | None, bytes]:
    found: dict[int | None, bytes] = {}
    for chunk in backend.marks(LAUNCH, stream).feed(data, last=True):
        found[chunk.rank] = found.get(chunk.rank, b"") + chunk.data
    return found


def launcher_lines(version: str, name: str) -> list[bytes]:
    return by_rank(detect(version), "stderr", recorded(version, name))[None].splitlines(True)


@each_open_mpi
def test_open_mpi_output_is_exactly_that_of_the_ranks(version):
    backend = detect(version)
    assert by_rank(backend, "stdout", recorded(version, "success.stdout")) == {
        0: b"rank 0 of 2: 1\n",
        1: b"rank 1 of 2: 1\n",
    }
    lines = launcher_lines(version, "success.stderr")
    assert {backend.split_state(line)[0] for line in lines} == {b""}
    assert {backend.failed(line) for line in lines} == {None}


@each_open_mpi
def test_open_mpi_reports_mpi_init_and_the_failed_rank(version):
    backend, lines = detect(version), launcher_lines(version, "failure.stderr")
    assert {backend.failed(line) for line in lines} == {None, 1}
    entered = {backend.entered(line) for line in lines}
    assert entered == {None, 0, 1} or any(map(backend.all_entered, lines))
    assert b"non-zero" in b"".join(backend.split_state(line)[0] for line in lines)


@each_open_mpi
def test_open_mpi_state_trace_is_split_from_unterminated_output(version):
    trace = launcher_lines(version, "success.stderr")[0]
    assert detect(version).split_state(b"[50%] " + trace) == (b"[50%] ", trace)


@pytest.mark.parametrize("version", ["mpich/4.0", "mpich/4.2"])
def test_hydra_prints_proxy_commands_and_tagged_output(version):
    backend = detect(version)
    commands, _, output = recorded(version, "success.stdout").partition(b"HYDRA_LAUNCH_END\n")
    proxies = [backend.printed(line) for line in commands.splitlines(True)]
    assert [proxy.host for proxy in proxies if proxy] == [0, 1]
    assert by_rank(backend, "stdout", output) == {0: b"hello\n", 1: b"hello\n"}


@pytest.mark.parametrize(
    ("backend", "text", "message"),
    [
        (OpenMpi(), "mpirun (Open MPI) 3.1.6", "Open MPI 3.1.6 is not supported: Open MPI 4.0 or"),
        (OpenMpi(), "HYDRA build details:", "'HYDRA build details:': Open MPI 4.0 or later"),
        (Mpich(), "HYDRA build details:\n Version: 1.4.1p1", "1.4.1p1 is not supported: MPICH 3.0"),
    ],
)
def test_unsupported_mpi_launcher_version_is_named_in_the_error(backend, text, message):
    with pytest.raises(MesosPyError, match=message):
        backend.for_version(text)


def test_untested_mpi_launcher_versions_are_accepted():
    assert type(OpenMpi().for_version("mpirun (Open MPI) 6.0.0a1")) is OpenMpi5
    assert type(Mpich().for_version("HYDRA build details:\n Version: 12.0")) is Mpich
    assert type(Mpich().for_version("A vendor's launcher, Version 2.3")) is Mpich


def test_open_mpi_5_daemon_command_sets_home_and_omits_the_launchers_network_interface():
    words = ["prted", "--prtemca", "ess", '"env"', "--prtemca", "prte_if_include", '"eth0"']
    proxy = OpenMpi5().asked("mesos-py-3", words)
    assert proxy is not None
    assert proxy.command.endswith('-3"; prted --prtemca ess "slurm,env"')
    assert 'HOME="${HOME:-$PWD}"' in proxy.command


def test_open_mpi_5_rejects_a_launcher_address_of_another_machine():
    assert "prte_if_include" not in OpenMpi5().runtime_options(LAUNCH)
    with pytest.raises(InvalidValue, match=r"--advertise-ip.*not an address of this machine"):
        OpenMpi5().runtime_options(replace(LAUNCH, address="192.0.2.9"))
