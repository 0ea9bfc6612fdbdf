"""Version checks of the executor protocol, pickle files and checkpoints."""

import pickle
from typing import Any
from unittest.mock import Mock

import grpc
import pytest

from frameworks.rdd.api import checkpoints, output_commit
from frameworks.rdd.backends.mesos import MesosBackend
from frameworks.rdd.compute import file_input
from frameworks.rdd.executor import settings
from frameworks.rdd.pairs import ResultIterable
from frameworks.rdd.protocol import wire
from mesos_py.errors import InvalidValue
from mesos_py.formats import UnsupportedFormat
from mesos_py.pools.core.executor_pool import PoolCommands


@pytest.mark.parametrize("version", [None, "2"])
def test_driver_rejects_another_protocol_version_before_unpickling(version):
    backend = MesosBackend("127.0.0.1:1", {})
    backend.listener = listener = Mock()
    backend._link.start("127.0.0.1", "127.0.0.1", 0)
    metadata = [("authorization", f"Bearer {backend._secret}")]
    if version:
        metadata.append(("mesos-py-rdd-protocol", version))
    try:
        with grpc.insecure_channel(backend._link.address) as channel:
            connect: Any = channel.stream_stream(f"/{wire.SERVICE}/{wire.CONNECT}")
            call = connect(iter([b"not a pickle"]), metadata=metadata)
            code, message = call.code(), call.details()
        backend._execute(PoolCommands(fatal_error="executors failed to start"))
    finally:
        backend.stop()
    assert code is grpc.StatusCode.FAILED_PRECONDITION
    assert f"protocol version 3 and the executor version {version or 1};" in message
    listener.refused.assert_called_once_with(f"{message}; executors failed to start")


@pytest.mark.parametrize("version", [None, "2"])
def test_executor_rejects_another_protocol_version_before_parsing_settings(version):
    environment = {settings.VARIABLE: "another format"}
    if version:
        environment[settings.PROTOCOL_VARIABLE] = version
    with pytest.raises(InvalidValue, match=f"version {version or 1} and the executor version 3;"):
        settings.from_environment(environment)


@pytest.mark.parametrize("pyspark", [False, True])
def test_executor_settings_round_trip_through_the_environment(pyspark):
    sent = settings.Settings("e", "127.0.0.1:1", "/data", 1, 1, "h", "127.0.0.1", pyspark=pyspark)
    assert settings.from_environment(sent.variables("secret")) == (sent, "secret")


@pytest.fixture(params=["pickle file", "checkpoint"])
def read(request, tmp_path):
    def read_part(content):
        path = tmp_path / "part-00000"
        path.write_bytes(content)
        if request.param == "checkpoint":
            return list(checkpoints.read(str(tmp_path), 0))
        return list(file_input.read_pickles(file_input.FileSplit(str(path), 0, len(content))))

    return read_part


@pytest.mark.parametrize("header", [b"", pickle.dumps(1)], ids=["implicit", "explicit"])
def test_pickle_file_format_1_is_readable_with_or_without_a_header(read, header):
    assert read(header + pickle.dumps([2]) + pickle.dumps([3, 4])) == [2, 3, 4]


def test_newer_file_format_is_refused_before_its_data_is_unpickled(read):
    with pytest.raises(UnsupportedFormat, match=r"part-00000.*newer than this release"):
        read(pickle.dumps(2) + b"not a pickle")


def test_saved_grouped_values_are_plain_pickles_with_a_stable_module_path(tmp_path):
    path = tmp_path / "part"
    with path.open("wb") as file:
        output_commit.write_pickles(0, file, iter([ResultIterable([1])]))
    assert b"frameworks.rdd.pairs" in path.read_bytes()
    assert [list(group) for group in pickle.loads(path.read_bytes())] == [[1]]
