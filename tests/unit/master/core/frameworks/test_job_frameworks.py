"""The subscriptions that the job scheduler makes for an owner."""

from mesos_py.security.caller import JOB_LOGIN, Caller, Login
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.master.core import FakeFramework
from tests.kit.master.secured import SecuredWorld

ID = "jobs-0123456789abcdef"


def framework(world):
    return FakeFramework(world, pb.FrameworkInfo(name="j", user="nobody", id={"value": ID}))


def test_job_framework_of_an_owner_without_rights_subscribes_with_its_role_withdrawn():
    world = SecuredWorld()
    world.caller = lambda _: Caller(world.policy, Login("former", JOB_LOGIN))
    events = framework(world).subscribe()
    assert (events[0].type, events[-1].refused.call) == (Event.SUBSCRIBED, Call.SUBSCRIBE)
    assert world.cluster.frameworks[ID].allowed_roles == ()


def test_job_framework_ids_are_reserved_only_once_jobs_are_stored():
    world = SecuredWorld()
    assert framework(world).subscribe()[0].type == Event.SUBSCRIBED
    world.cluster.registry.write({"jobs/a": b""}, lambda _: None, world.clock.now())
    assert "reserved for the job scheduler" in framework(world).subscribe()[0].error.message
