"""Helpers that create advance reservations and maintenance in a `World`."""

from master.core.agents import maintenance
from master.core.calendar import report, reservations
from master.core.calendar.room import agents_by_name
from mesos_py.resources import Resources
from mesos_py.v1 import calendar_pb2 as cal
from mesos_py.v1 import maintenance_pb2 as mt

HOUR = 3600


def reservation(wall_s, name="demo", role="ml", in_s=HOUR, for_s=HOUR, resources="", **fields):
    """Build a reservation that starts `in_s` after `wall_s`."""
    made = cal.Reservation(name=name, role=role, **fields)
    made.start.nanoseconds = round((wall_s + in_s) * 1e9)
    made.end.nanoseconds = round((wall_s + in_s + for_s) * 1e9)
    if resources:
        made.resources.extend(Resources.parse_reserved(resources).to_proto())
    return made


def book(world, *args, force=False, **fields):
    """Create a reservation with the arguments of `reservation`, and confirm the write."""
    call = cal.Create(reservation=reservation(world.clock.wall_s, *args, **fields), force=force)
    made = reservations.create(world.cluster, call, lambda _: None, world.clock.now())
    world.stored()
    return made


def status(world, name="demo"):
    c = world.cluster
    return report.status(c, c.calendar.by_name[name], agents_by_name(c), world.clock.now())


def maintain(world, hostname, in_s, for_s=None):
    """Replace the maintenance schedule with one window."""
    plan = mt.Schedule()
    window = plan.windows.add()
    window.machine_ids.add(hostname=hostname)
    window.unavailability.start.nanoseconds = int((world.clock.wall_s + in_s) * 1e9)
    if for_s is not None:
        window.unavailability.duration.nanoseconds = int(for_s * 1e9)
    maintenance.update_schedule(world.cluster, plan, lambda _: None, world.clock.now())
    world.stored()
