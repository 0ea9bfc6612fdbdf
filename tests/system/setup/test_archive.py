"""The archive from `make dist`, unpacked in another place than it was built in."""

import datetime
import subprocess
import tarfile

import pytest

from mesos_py.security.directory.ca import now
from mesos_py.security.tls import certificates
from tests.kit import missing_names
from tests.kit.machines.systemd import LIMIT_S
from tests.kit.wheels import ROOT, SOURCES

pytestmark = pytest.mark.needs("root", "micromamba", "readelf")


@pytest.fixture(scope="module")
def root(archive, tmp_path_factory):
    directory = tmp_path_factory.mktemp("with space")
    subprocess.check_call(["tar", "xf", archive, "-C", directory, "--strip-components=1"])
    return directory


def run(*command, **variables):
    env = {"PATH": "/usr/bin", **variables}
    return subprocess.check_output(command, env=env, text=True, timeout=LIMIT_S).strip()


def test_files_are_public_owned_by_root_and_include_licenses(archive, root):
    with tarfile.open(archive) as tar:
        assert {(each.uid, each.mode) for each in tar} == {(0, 0o644), (0, 0o755)}
    for pattern in ("LICENSE", "licenses/python/*", "licenses/openssl/*", "**/grpcio-*/**/LICENSE"):
        assert list(root.glob(pattern))


def test_no_file_refers_to_the_build_directory(archive, root):
    built_in = f"{archive.parent}/"
    assert subprocess.run(["grep", "-rlF", built_in, root], capture_output=True).stdout == b""


def test_cluster_runs_despite_the_users_python_path_and_packages(root, tmp_path):
    packages = tmp_path / ".local/lib" / next(root.glob("python/lib/python3.*")).name
    for directory in (tmp_path, packages / "site-packages"):
        directory.mkdir(parents=True, exist_ok=True)
        for name in ("click", "grpc", "json"):
            (directory / f"{name}.py").write_text("raise SystemExit('shadowed')")
    program = root / "bin/mesos-py"
    command = (program, "local", "--", program, "run", "echo $((6 * 7))")
    assert "42" in run(*command, PYTHONPATH=tmp_path, HOME=tmp_path).split()


@pytest.mark.parametrize("store", ["ssl/certs/ca-certificates.crt", "pki/tls/certs/ca-bundle.crt"])
def test_ssl_and_requests_trust_the_ca_store_of_debian_and_rocky(root, tmp_path, store):
    authority = certificates.create_authority("site CA", now(), datetime.timedelta(days=1))
    (tmp_path / store).parent.mkdir(parents=True)
    (tmp_path / store).write_bytes(certificates.pem_of(authority.certificate))
    code = "import ssl, requests; (ca,) = ssl.create_default_context().get_ca_certs()\n"
    code += "print(ca['subject'], requests.certs.where())"
    private_etc = ("unshare", "--mount", "sh", "-ec", 'mount --bind "$0" /etc; "$@"', tmp_path)
    output = run(*private_etc, root / "python/bin/python3", "-c", code)
    assert "site CA" in output
    assert output.endswith(f"/etc/{store}")


def test_archives_skopeo_stands_in_for_that_of_ubuntu_22_04(root, tmp_path):
    (old := tmp_path / "skopeo").write_text("#!/bin/sh\necho skopeo version 1.4.1\n")
    old.chmod(0o755)
    code = "from mesos_py.base.image_tools import find_tool; print(find_tool('skopeo'))"
    found = run(root / "python/bin/python3", "-c", code, PATH=tmp_path)
    assert found.startswith(str(root))
    assert "--sockfd" in run(found, "experimental-image-proxy", "--help")
    assert list(root.glob("licenses/skopeo/*"))


def test_extras_for_a_lab_are_installed(root):
    code = "import apprise, cloudpickle, docker, pyroute2, uv; print(uv.find_uv_bin())"
    assert run(root / "python/bin/python3", "-c", code) == str(root / "python/bin/uv")


@pytest.mark.extended
def test_master_is_compiled(root):
    program = root / "bin/mesos-py"
    assert "connected" in run(program, "local", "--", program, "agents", MESOS_PY_COMPILED="1")


def test_python_has_every_system_name_that_the_sources_use(root):
    sources = (ROOT / each for each in SOURCES)
    found = run(root / "python/bin/python3", "-P", missing_names.__file__, *sources).splitlines()
    assert [each for each in found if "mesos_py/base/syscalls.py:" not in each] == []
