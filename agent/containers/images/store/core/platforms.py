"""The image platforms that a CPU can run."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from typing import Final

# Maps `uname -m` to the OCI architecture and the variants that every such CPU runs, best first.
_BASELINES: Final = {
    "x86_64": ("amd64", ("", "v1")),
    "aarch64": ("arm64", ("v8", "")),
    "armv7l": ("arm", ("v7", "v6", "v5", "")),
    "i686": ("386", ("",)),
    "loongarch64": ("loong64", ("",)),
}
# The CPU flags that each x86-64 microarchitecture level adds, as named in /proc/cpuinfo.
_X86_LEVELS: Final = {
    "v2": "cx16 lahf_lm pni popcnt sse4_1 sse4_2 ssse3",
    "v3": "abm avx avx2 bmi1 bmi2 f16c fma movbe xsave",
    "v4": "avx512bw avx512cd avx512dq avx512f avx512vl",
}


@dataclass(frozen=True)
class Platform:
    """An OCI architecture and its usable variants, in order of preference."""

    architecture: str
    variants: tuple[str, ...]


def platform_of(machine: str, cpu_flags: Collection[str] = ()) -> Platform:
    """Return the image platform for a CPU.

    Variants for older x86-64 CPUs are preferred, such as v1 over v3. The tasks of a gang then run
    the same build even if their hosts have different CPUs.
    """
    architecture, baseline = _BASELINES.get(machine, (machine, ("",)))
    variants = list(baseline)
    for level, needed in _X86_LEVELS.items():
        if architecture != "amd64" or not set(needed.split()).issubset(cpu_flags):
            break
        variants.append(level)
    return Platform(architecture, tuple(variants))
