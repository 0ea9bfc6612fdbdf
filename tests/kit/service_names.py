"""The host names of services, to be tested on each runtime of images."""

from tests.kit.templates import apply
from tests.kit.waiting import until


def serve(host, name, word):
    command = f"cd $MESOS_SANDBOX; echo {word} > index.html; exec httpd -f -p $PORT"
    ports = [{"name": "http", "service": 80}]
    apply(host, name, command=command, ports=ports, health={"tcp": True}, **host.fields)
    until(lambda: host.status(name)["ready"])


def start_client(host, name, target):
    """Start a job that keeps printing the page at a host name, and return its task."""
    command = f"while sleep 0.2; do wget -qO- http://{target}; done"
    apply(host, name, command=command, **host.fields)
    until(lambda: host.status(name)["ready"])
    return host.status(name)["tasks"][0]


class NameContract:
    """A subclass provides the `stopping_host` as `host`."""

    def test_service_has_a_full_name_and_a_short_name_in_its_folder(self, host):
        serve(host, "shop/web", "hello")

        tasks = start_client(host, "shop/near", "web"), start_client(host, "far", "web.shop")

        until(lambda: all("hello" in host.output(each) for each in tasks))
        assert host.status("far")["ended"] == []
