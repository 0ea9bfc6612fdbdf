"""The console on a certificate from the site's own CA."""

import contextlib
import json
import ssl

import pytest

from master.security import MasterSecurityFlags, console_tls
from mesos_py.errors import InvalidValue
from mesos_py.security.guard import Guard
from mesos_py.security.identity import Identity
from tests.kit import pki
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster, request
from tests.kit.waiting import until
from tests.kit.webfarm.cluster import free_port

SCRIPT = {"X-Requested-With": "mesos-py-console"}


def test_browser_needs_only_the_sites_ca_and_an_expired_certificate_stops_nothing_else(tmp_path):
    site, port = pki.issue("site", ca=True), free_port()
    files = pki.write_identity(tmp_path / "site", [site], pki.issue("old", site, days=-1))
    flags = {f"console_{part}_file": str(files / f"{part}.pem") for part in ("cert", "key")}
    cluster = SecureCluster(tmp_path, console_port=str(port), **flags)
    browser = Identity(ca_file=files / "ca.pem", token=cluster.token("alice"))

    def session():
        with contextlib.suppress(ssl.SSLError):
            return json.loads(request(browser, port, "/ui/api/session", headers=SCRIPT)[1])

    with cluster:
        assert request(cluster.identity("admin"), cluster.http_port, "/flags")[0] == 200
        assert session() is None
        pki.write_identity(files, [site], pki.issue("admin", site))
        until(session, LIMIT_S)
        assert session()["principal"] == "alice"
        assert session()["leader"].endswith(f":{port}")
        # The site's CA vouches for the server only, even if it signs the name of a principal.
        assert request(Identity.from_directory(files), port, "/flags")[0] == 401


@pytest.mark.parametrize(
    ("given", "message"),
    [
        ({"console_port": 443}, "--console-cert-file"),
        ({"console_cert_file": "c"}, "--console-key-file"),
        ({"console_cert_file": "c", "console_key_file": "k"}, "requires --security-dir"),
    ],
)
def test_incomplete_console_settings_are_refused(given, message):
    with pytest.raises(InvalidValue, match=message):
        console_tls(MasterSecurityFlags(**given), Guard())
