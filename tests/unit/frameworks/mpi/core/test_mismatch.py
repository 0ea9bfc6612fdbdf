"""Recognising the other MPI library's error."""

from frameworks.mpi.core.mismatch import MismatchGuard
from frameworks.mpi.core.streams import Chunk


def test_mpi_library_mismatch_is_detected_in_chunked_error_output_but_not_in_an_env_dump():
    guard = MismatchGuard("openmpi", 2)
    marker = guard.env["PMI_PORT"]
    guard.feed(Chunk(0, f"PMI_PORT={marker}\n".encode()))
    assert not guard.hint
    for byte in f"unable to decode hostport from {marker}".encode():
        guard.feed(Chunk(0, bytes([byte])))
        guard.feed(Chunk(1, b"."))
    assert guard.hint.endswith("--backend mpich")


def test_single_rank_job_gets_no_library_mismatch_guard_variables():
    assert MismatchGuard("mpich", 1).env == {}


def test_mismatch_with_newer_mpi_libraries_is_detected_from_their_init_errors():
    for backend, line, other in [
        ("openmpi", b"MPIR_pmi_init(149)...: \n", "mpich"),
        ("mpich", b"  ompi_mpi_instance_init: opal_init_util failed\n", "openmpi"),
    ]:
        guard = MismatchGuard(backend, 2)
        guard.feed(Chunk(0, line))
        assert guard.hint.endswith(f"--backend {other}")
