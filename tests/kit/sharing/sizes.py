"""Arithmetic on quantities of (CPUs, GiB of memory, GPUs)."""

import math

from mesos_py.resources import Resources

NAMES = ("cpus", "mem", "gpus")
KINDS = range(len(NAMES))
NOTHING = (0, 0, 0)
UNLIMITED = (math.inf, math.inf, math.inf)
# Tolerance for shares, which are fractions.
EPSILON = 1e-6
_UNITS = (1, 1024, 1)


def plus(a, b):
    return a[0] + b[0], a[1] + b[1], a[2] + b[2]


def minus(a, b):
    return a[0] - b[0], a[1] - b[1], a[2] - b[2]


def times(a, factor):
    return a[0] * factor, a[1] * factor, a[2] * factor


def least(a, b):
    return min(a[0], b[0]), min(a[1], b[1]), min(a[2], b[2])


def most(a, b):
    return max(a[0], b[0]), max(a[1], b[1]), max(a[2], b[2])


def excess(a, b):
    """Return what `a` has beyond `b` in each resource."""
    return max(0, a[0] - b[0]), max(0, a[1] - b[1]), max(0, a[2] - b[2])


def total(amounts):
    cpus = mem = gpus = 0
    for each in amounts:
        cpus, mem, gpus = cpus + each[0], mem + each[1], gpus + each[2]
    return cpus, mem, gpus


def covers(a, b):
    return a[0] + EPSILON >= b[0] and a[1] + EPSILON >= b[1] and a[2] + EPSILON >= b[2]


def fitting(room, size):
    """Return how many tasks of this size fit in `room`."""
    count = min(room[kind] / size[kind] for kind in KINDS if size[kind])
    return max(0, int(min(count, 1e6) + EPSILON))


def named(amount):
    """Return the finite, nonzero quantities by resource name, in the master's units."""
    return {NAMES[k]: amount[k] * _UNITS[k] for k in KINDS if 0 < amount[k] < math.inf}


def text(amount, role=""):
    """Format an amount as on the command line, reserved for `role` if one is given."""
    suffix = f"({role})" if role else ""
    return ";".join(f"{name}{suffix}:{value:g}" for name, value in named(amount).items())


def split(resources: Resources):
    """Return the unreserved and the reserved part of the master's resources."""
    unreserved, everything = (
        tuple(each.scalars.get(NAMES[k], 0) // (1000 * _UNITS[k]) for k in KINDS)
        for each in (resources, resources.plain)
    )
    return unreserved, minus(everything, unreserved)
