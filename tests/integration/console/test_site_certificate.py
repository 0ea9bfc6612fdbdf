"""The console in a browser, on the port for a site's own certificate."""

import random
from urllib.parse import urlencode

import pytest
from playwright.sync_api import expect

from tests.kit import pki
from tests.kit.agent.secure import framework_of, reachable_directory
from tests.kit.security import SecureCluster
from tests.kit.webfarm.cluster import free_port

pytestmark = pytest.mark.needs("chromium", "root")


def test_token_signs_in_and_downloads_a_file_until_it_is_revoked(connect, tmp_path):
    site, port = pki.issue("Site CA", ca=True), free_port()
    files = pki.write_identity(tmp_path / "site", [site], pki.issue("console", site))
    flags = {f"console_{part}_file": str(files / f"{part}.pem") for part in ("cert", "key")}
    data = random.Random(0).randbytes(3 << 20)
    with reachable_directory() as directory:
        cluster = SecureCluster(directory, console_port=str(port), **flags)
        tokens = {name: cluster.token(name) for name in ("alice", "bob")}
        with cluster, framework_of(cluster, "alice", "nobody") as framework:
            cluster.start_agent()
            framework.run("exec sleep 600", task_id="t")
            (next(directory.glob("**/executors/t/runs/latest")) / "model.pt").write_bytes(data)
            query = {"framework": framework.id, "id": "t", "tab": "sandbox", "file": "model.pt"}
            # Chromium cannot be given a CA for one profile, so check the issuer instead.
            tab = connect(port, "https", ignore_https_errors=True)
            page = tab.page.goto(f"{tab.origin}/#/task?{urlencode(query)}")
            assert page.security_details()["issuer"] == "Site CA"

            def sign_in(name):
                tab.main.get_by_label("Token or secret").fill(tokens[name])
                tab.press("Sign in")
                expect(tab.page.get_by_text(f"Signed in as {name}")).to_be_visible()

            sign_in("bob")
            tab.shows("Not found")
            tab.page.get_by_role("button", name="Sign out").click()
            sign_in("alice")
            with tab.page.expect_download() as started:
                tab.press("Download")
            download = started.value
            assert download.url.startswith(f"{tab.origin}/ui/download?ticket=")
            assert download.suggested_filename == "model.pt"
            assert download.path().read_bytes() == data

            cluster.authority.revoke("alice")
            tab.shows("Sign in to mesos-py", "Your login is no longer accepted")
