"""Who may back up, restore and accept the registry, and who may copy its uploads."""

from contextlib import nullcontext
from unittest.mock import AsyncMock, Mock

import pytest

from master.backup import service
from mesos_py.errors import Forbidden
from mesos_py.security.authorization.actions import ADMINISTRATIVE, Action
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without, denying

ONE_RIGHT = min(ADMINISTRATIVE)
each_login = pytest.mark.parametrize("principal", ["eve", None])


@pytest.fixture
def service_for(monkeypatch):
    """Return a function that makes a service whose calls come from one caller."""

    async def read(_):
        yield "chunk"

    def make(caller):
        monkeypatch.setattr(service, "serving", lambda *_: nullcontext(caller))
        encoder = Mock(chunks=lambda: iter([b"one", b"two"]))
        backups = Mock(encoder=lambda *_, **__: nullcontext(encoder))
        uploads = Mock(store=AsyncMock(return_value=7), read=read)
        return service.RegistryService(Mock(), backups, uploads, Mock(realms=()))

    return make


@each_login
async def test_restore_needs_every_administrative_right(service_for, principal):
    allowed = service_for(caller_without(principal=principal))
    assert (await allowed.RestoreUpload(Mock(), None)).received == 7
    denied = service_for(caller_without(ONE_RIGHT, principal=principal))
    with pytest.raises(Forbidden):
        await denied.RestoreUpload(Mock(), None)


@each_login
async def test_accepting_a_registry_needs_every_administrative_right(scene, monkeypatch, principal):
    monkeypatch.setattr("master.core.agents.identity.accept", lambda _, done, __: done())
    call = Call(type=Call.ACCEPT_REGISTRY)
    reply = await scene.operator.answer(call, caller_without(principal=principal))
    assert reply.HasField("accept_registry")
    with pytest.raises(Forbidden):
        await scene.operator.answer(call, caller_without(ONE_RIGHT, principal=principal))


async def test_backup_ends_when_its_reader_stops_being_an_administrator(service_for):
    chunks = service_for(caller := caller_without()).Backup(Mock(), None)
    assert (await anext(chunks)).data == b"one"
    caller.policy.authorizer = denying(ONE_RIGHT)
    with pytest.raises(Forbidden):
        await anext(chunks)


async def test_only_masters_and_agents_may_copy_uploads(service_for):
    async def copy(caller):
        return [each async for each in service_for(caller).CopyUpload(Mock(), None)]

    policy, agent = Policy(denying(Action.REGISTER_AGENTS)), caller_without()
    assert await copy(Caller(policy, Login("master", "certificate"))) == ["chunk"]
    with pytest.raises(Forbidden):
        await copy(Caller(policy, Login("master", "token")))
    assert await copy(agent) == ["chunk"]
    agent.policy.authorizer = policy.authorizer
    with pytest.raises(Forbidden):
        agent.recheck()
