"""Arithmetic on quantities of (CPUs, GiB of memory, GPUs)."""

import functools
import math

from mesos_py.resources import Resources

NAMES = ("cpus", "mem", "gpus")
KINDS = range(len(NAMES))
NOTHING = (0, 0, 0)
UNLIMITED = (math.inf, math.inf, math.inf)
# Tolerance for shares, which are fractions. The master rounds them to thousandths.
EPSILON = 0.005
_UNITS = (1, 1024, 1)


def plus(a, b):
    return a[0] + b[0], a[1] + b[1], a[2] + b[2]


def minus(a, b):
    return a[0] - b[0], a[1] - b[1], a[2] - b[2]


def times(a, factor):
    return a[0] * factor, a[1] * factor, a[2] * factor


def excess(a, b):
    """Return what `a` has beyond `b` in each resource."""
    return max(0, a[0] - b[0]), max(0, a[1] - b[1]), max(0, a[2] - b[2])


def total(amounts):
    cpus = mem = gpus = 0
    for each in amounts:
        cpus, mem, gpus = cpus + each[0], mem + each[1], gpus + each[2]
    return cpus, mem, gpus


def fitting(room, size):
    """Return how many tasks of this size fit in `room`. Every task has CPUs and memory."""
    count = min((room[0] + EPSILON) / size[0], (room[1] + EPSILON) / size[1], 1000)
    return max(0, int(min(count, (room[2] + EPSILON) / size[2]) if size[2] else count))


def named(amount):
    """Return the finite, nonzero quantities by resource name, in the master's units."""
    return {NAMES[k]: amount[k] * _UNITS[k] for k in KINDS if 0 < amount[k] < math.inf}


def text(amount):
    """Format an amount as on the command line."""
    return ";".join(f"{name}:{value:g}" for name, value in named(amount).items())


@functools.cache
def to_proto(amount):
    return Resources.parse(text(amount)).to_proto()


def of(resources):
    """Convert the master's `Resources` to an amount."""
    return tuple(resources.scalars.get(NAMES[k], 0) // (1000 * _UNITS[k]) for k in KINDS)
