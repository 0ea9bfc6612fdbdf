"""Which host names a container gets, and how they enter its /etc/hosts."""

from types import SimpleNamespace

from agent.containers import hosts_file
from agent.services.names import Names
from mesos_py.model.service_addresses import host_names
from mesos_py.v1.services_pb2 import Service
from mesos_py.v1.types_pb2 import FrameworkInfo


def test_short_name_means_the_job_in_the_same_folder():
    services = {"shop/DB": "1", "db": "2", "blog/db": "3"}

    assert host_names(services, "shop/web") == {"db": "1", "db.shop": "1", "db.blog": "3"}
    assert host_names(services, "web")["db"] == "2"


def test_container_gets_only_the_names_of_its_owner():
    executor = SimpleNamespace(framework=SimpleNamespace(info=FrameworkInfo(principal="ann")))
    names = Names(SimpleNamespace(containers={"c": executor}))
    spec = names.add_to(SimpleNamespace(container_id="c", holders=[]))
    listed = ("1", "db", "ann"), ("2", "db", "bob"), ("3", "example.org", "bob"), ("4", "x", "")

    names.assign(Service(ip=ip, name=name, owner=owner) for ip, name, owner in listed)

    assert spec.host_names() == {"db": "1"}


def test_update_replaces_the_services_and_hides_no_other_line(tmp_path):
    first = hosts_file.with_services(
        b"127.0.0.1 localhost # db\n", {"a-long-old-name": "248.0.0.2"}
    )
    (path := tmp_path / "hosts").write_bytes(first + b"192.0.2.1 Mine\n")

    hosts_file.update(path, dict.fromkeys(("localhost", "mine", "db"), "248.0.0.3"))

    assert [line.split()[:2] for line in path.read_text().strip().splitlines()] == [
        ["127.0.0.1", "localhost"],
        ["192.0.2.1", "Mine"],
        ["248.0.0.3", "db"],
    ]
