"""The parts of the release check."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

VM_CLUSTER_STAGES: Final = ("install", "renew", "power-cut", "restore")
# Directories of tests/property that are slow enough to need a part of their own.
_SLOW_PROPERTIES: Final = ("jobs", "master", "sharing")


@dataclass(frozen=True)
class Part:
    """A shell command that sets up what it needs, and exits with 0 if the check passes."""

    name: str
    command: str
    # The part whose work this one continues.
    after: str | None = None


def parts_of(commit: str) -> list[Part]:
    """Return the parts in the order in which they run."""
    # Each commit gets new seeds, but repeating a failed part cannot draw luckier ones.
    seed = int(commit[:6], 16)
    others = " ".join(f"--ignore=tests/property/{name}" for name in _SLOW_PROPERTIES)
    stages = [f"vm-cluster-{stage}" for stage in VM_CLUSTER_STAGES]
    return [
        Part("unit", "make test-full TESTS='tests/unit tests/compat'"),
        Part("property", f"make test-full TESTS=tests/property PYTEST_ARGS='{others}'"),
        *(
            Part(f"property-{name}", f"make test-full TESTS=tests/property/{name}")
            for name in _SLOW_PROPERTIES
        ),
        Part("fresh-seeds", f"make fresh-seeds SEED={seed}"),
        Part("compiled", "make test-compiled"),
        Part("versions", "make test-versions"),
        Part("mutants", "make mutants"),
        Part("scheduler-mutants", "make scheduler-mutants"),
        *_split("integration", 3, "make test-extended TESTS=tests/integration"),
        *_split("system", 2, "make test-extended TESTS=tests/system"),
        Part("spark", "make test-extended TESTS=tests/integration/spark"),
        Part("http", "make test-http"),
        Part("slurm-open", "make test-slurm PYTEST_ARGS='-k \"not secure\"'"),
        Part("slurm-secure", "make test-slurm PYTEST_ARGS='-k secure'"),
        Part("training", "make test-training"),
        Part("chaos", f"make chaos MINUTES=10 SEED={seed}"),
        *_split("chroot", 3, "make test-chroot"),
        Part("vm", "make test-vm"),
        *(
            Part(name, f"make test-vm-cluster STAGE={stage}", after)
            for name, stage, after in zip(stages, VM_CLUSTER_STAGES, [None, *stages], strict=False)
        ),
    ]


def _split(name: str, count: int, command: str) -> list[Part]:
    """Divide the test files of a command among `count` parts."""
    return [
        Part(f"{name}-{number}", f"{command} PYTEST_ARGS=--part={number}/{count}")
        for number in range(1, count + 1)
    ]
