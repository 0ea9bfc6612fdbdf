"""Turning security on for a running agent, and the logins between agent and master."""

from __future__ import annotations

import json

import grpc.aio
import pytest

from mesos_py.security import tokens
from mesos_py.security.identity import Identity
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_operator_pb2 import Call
from mesos_py.v1.agent_operator_pb2_grpc import AgentOperatorServiceStub
from tests.kit.agent.fake_master import FakeMaster, running_agent
from tests.kit.agent.secure import (
    container_of,
    environment_of,
    framework_of,
    reachable_directory,
    run_executor,
)
from tests.kit.cluster import ON
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")

TOKEN = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN"


def test_executors_survive_enabling_authentication_and_a_rejected_agent_login():
    with reachable_directory() as directory, SecureCluster(directory) as cluster:
        agent = cluster.start_agent(
            "localhost", tasks_on_exit="keep", no_authenticate_http_executors=ON
        )
        port = cluster.agent_row("localhost").agent_info.http_port

        def heartbeat(executor: str, who: Identity) -> int:
            ids = {"framework_id": {"value": alice.id}, "executor_id": {"value": executor}}
            return request(who, port, "/api/v1/executor", {"type": "HEARTBEAT", **ids})[0]

        def login(secret: str) -> str:
            return json.dumps({"principal": "localhost", "secret": secret})

        with framework_of(cluster, "alice", "nobody") as alice:
            secret = tokens.new_token()
            reader = cluster.anonymous().with_authorization(f"Bearer {secret}")
            script = f"echo shared; echo {tokens.digest_of(secret).hex()} >{tokens.SANDBOX_READERS}"
            ended = alice.status(alice.launch(script, task_id="map"), pb.TASK_FINISHED)
            shared = f"/files/{alice.id}/map/{container_of(ended)}/stdout"
            assert TOKEN not in environment_of(run_executor(alice, "old"))
            agent.kill()
            del agent.flags["no_authenticate_http_executors"]
            agent.start()
            token = environment_of(run_executor(alice, "new"))[TOKEN]

            agent.kill()
            agent.flags["credential"] = login(tokens.new_token())
            subscriptions = agent.log.count("executor subscribed")
            agent.launch()
            until(lambda: "the master rejected this agent's login" in agent.log)
            until(lambda: agent.log.count("executor subscribed") >= subscriptions + 2)
            assert "invalid credentials" in agent.log
            anonymous = cluster.anonymous()
            assert (heartbeat("old", anonymous), heartbeat("new", anonymous)) == (202, 401)
            assert heartbeat("new", anonymous.with_authorization(f"Bearer {token}")) == 202

            secret = cluster.token("localhost")
            agent.kill()
            # The certificate does not cover this address, so the host name is advertised.
            agent.flags |= {"credential": login(secret), "advertise_ip": "127.0.0.2"}
            agent.start()
            assert not cluster.agent_row("localhost").agent_info.ip
            assert request(reader, port, shared) == (200, b"shared\n")
            # The agent has forgotten the task, so the sandbox's owner decides.
            owners = [request(cluster.identity(name), port, shared)[0] for name in ("alice", "bob")]
            assert owners == [200, 404]
            flags = request(cluster.identity("admin"), port, "/flags")[1]
            assert json.loads(flags)["flags"]["credential"] == "***"
            for name in ("old", "new"):
                alice.driver.kill_task(name)
                assert alice.status(name, pb.TASK_KILLED).source == pb.TaskStatus.SOURCE_EXECUTOR


async def test_masters_token_allows_get_containers_but_not_get_state_on_the_agent(tmp_path):
    (tmp_path / "logins").write_text('{"credentials": [{"principal": "p", "secret": "s"}]}')
    flags = [f"--http_credentials=file://{tmp_path}/logins", "--authenticate_http_readwrite"]
    async with FakeMaster() as master, running_agent(master, tmp_path / "agent", *flags) as agent:
        token = master.registrations[0].access_token
        async with grpc.aio.insecure_channel(f"127.0.0.1:{await agent.port()}") as channel:

            async def execute(kind: int, token: str) -> None:
                metadata = [("authorization", f"Bearer {token}")]
                await AgentOperatorServiceStub(channel).Execute(Call(type=kind), metadata=metadata)

            await execute(Call.GET_CONTAINERS, token)
            with pytest.raises(grpc.aio.AioRpcError, match="PERMISSION_DENIED"):
                await execute(Call.GET_STATE, token)
            with pytest.raises(grpc.aio.AioRpcError, match="UNAUTHENTICATED"):
                await execute(Call.GET_CONTAINERS, tokens.new_token())
