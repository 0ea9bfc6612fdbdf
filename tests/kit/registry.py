"""A real image registry (Debian's docker-registry) on loopback, and images to push to it."""

from __future__ import annotations

import base64
import ctypes
import gzip
import hashlib
import http.client
import io
import json
import os
import re
import shutil
import subprocess
import tarfile
import tempfile
import uuid
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing
from functools import cache
from pathlib import Path
from typing import Any, Final, Self

from tests.kit.waiting import until

ARCHITECTURE: Final = {"x86_64": "amd64", "aarch64": "arm64"}.get(os.uname()[4], os.uname()[4])
# The media types of a manifest, a configuration and a gzip layer.
OCI: Final = (
    "application/vnd.oci.image.manifest.v1+json",
    "application/vnd.oci.image.config.v1+json",
    "application/vnd.oci.image.layer.v1.tar+gzip",
)
DOCKER: Final = (
    "application/vnd.docker.distribution.manifest.v2+json",
    "application/vnd.docker.container.image.v1+json",
    "application/vnd.docker.image.rootfs.diff.tar.gzip",
)
INDEX: Final = "application/vnd.oci.image.index.v1+json"

# By path: the content, the content and mode, or a Path as the target of a symbolic link.
# A path that ends in a slash is a directory.
Files = Mapping[str, str | bytes | tuple[str | bytes, int] | Path]


def digest_of(data: bytes) -> str:
    return f"sha256:{hashlib.sha256(data).hexdigest()}"


def layer(files: Files) -> bytes:
    """Build an uncompressed layer. The default mode is 755."""
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, value in files.items():
            entry = tarfile.TarInfo(name.strip("/"))
            if isinstance(value, Path):
                entry.type, entry.linkname, value = tarfile.SYMTYPE, str(value), b""
            elif name.endswith("/"):
                entry.type = tarfile.DIRTYPE
            content, entry.mode = value if isinstance(value, tuple) else (value, 0o755)
            data = content.encode() if isinstance(content, str) else content
            entry.size = len(data)
            archive.addfile(entry, io.BytesIO(data))
    return output.getvalue()


@cache
def busybox_layer() -> bytes:
    """Build a layer with all busybox applets and the users root and nobody."""
    busybox = shutil.which("busybox")
    assert busybox is not None, "install busybox-static"
    applets = subprocess.check_output([busybox, "--list"], text=True).split()
    return layer(
        {
            **dict.fromkeys(("bin/", "etc/", "root/"), ""),
            "tmp/": ("", 0o1777),
            **{f"bin/{name}": Path("busybox") for name in applets},
            "bin/busybox": Path(busybox).read_bytes(),
            "etc/passwd": ("root:x:0:0::/root:/bin/sh\nnobody:x:65534:65534::/:/bin/sh\n", 0o644),
            "etc/group": ("root:x:0:\nnogroup:x:65534:\n", 0o644),
        }
    )


def docker_config(address: str, user: str, password: str) -> bytes:
    """Build a config.json as `docker login` writes it."""
    return json.dumps({"auths": {address: {"auth": _basic(user, password)}}}).encode()


class Registry:
    """A context manager that runs a registry. With `users` (name to password), it is private."""

    def __init__(self, users: Mapping[str, str] | None = None) -> None:
        self.users = dict(users or {})
        self.address = "127.0.0.1:0"
        # By the reference that `push` returned.
        self.manifests: dict[str, bytes] = {}

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self._root = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="registry-")))
            self._log = self._root / "log"
            command = ["setpriv", "--pdeathsig", "KILL", "docker-registry", "serve", self._config()]
            with self._log.open("wb") as log:
                process = stack.enter_context(subprocess.Popen(command, stdout=log, stderr=log))
            stack.callback(process.kill)
            listening = re.compile(r'listening on ([\d.:]+)"')
            until(lambda: listening.search(self._log.read_text()) or process.poll() is not None)
            match = listening.search(self._log.read_text())
            assert match, self._log.read_text()
            self.address = match[1]
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._stack.close()

    @property
    def blob_gets(self) -> int:
        """Count the blob downloads. A pull gets the configuration and each distinct layer."""
        return self._gets("blobs")

    @property
    def manifest_gets(self) -> int:
        """Count the manifest downloads. A pull makes two, and an access check one."""
        return self._gets("manifests")

    def credentials(self, user: str) -> bytes:
        return docker_config(self.address, user, self.users[user])

    def push(
        self,
        name: str,
        *,
        files: Files | None = None,
        config: Mapping[str, Any] | None = None,
        layers: Sequence[bytes] | None = None,
        architecture: str = ARCHITECTURE,
        compression: str = "gzip",
        media_types: tuple[str, str, str] = OCI,
    ) -> str:
        """Push PATH[:TAG] and return its full reference.

        The image has `layers` (default: busybox) and then one with `files`. `config` has OCI's
        keys, such as Entrypoint, Cmd, Env, User and WorkingDir.
        """
        tars = [*([busybox_layer()] if layers is None else layers)]
        if files:
            tars.append(layer(files))
        settings = {
            "architecture": architecture,
            "os": "linux",
            "config": {"Env": ["PATH=/bin"], "Cmd": ["sh"], **(config or {})},
            "rootfs": {"type": "layers", "diff_ids": [digest_of(each) for each in tars]},
        }
        path = name.partition(":")[0]
        layer_type = media_types[2].replace("gzip", compression).removesuffix("+none")
        manifest = {
            "mediaType": media_types[0],
            "config": self._upload(path, media_types[1], json.dumps(settings).encode()),
            "layers": [self._upload(path, layer_type, _compress(t, compression)) for t in tars],
        }
        return self._put_manifest(name, manifest)

    def push_index(self, name: str, by_architecture: Mapping[str, str]) -> str:
        """Push an index of references that were pushed to the same repository."""
        entries = [
            _descriptor(OCI[0], self.manifests[reference])
            | {"platform": {"os": "linux", "architecture": architecture}}
            for architecture, reference in by_architecture.items()
        ]
        return self._put_manifest(name, {"mediaType": INDEX, "manifests": entries})

    def blob_file(self, digest: str) -> Path:
        """Return the file from which the registry serves a blob."""
        name = digest.removeprefix("sha256:")
        return self._root / "docker/registry/v2/blobs/sha256" / name[:2] / name / "data"

    def _config(self) -> str:
        config: dict[str, Any] = {
            "version": "0.1",
            "storage": {"filesystem": {"rootdirectory": str(self._root)}},
            "http": {"addr": self.address, "relativeurls": True},
        }
        if self.users:
            passwords = self._root / "htpasswd"
            passwords.write_text("".join(f"{u}:{_bcrypt(p)}\n" for u, p in self.users.items()))
            config["auth"] = {"htpasswd": {"realm": "test", "path": str(passwords)}}
        (self._root / "config.yml").write_text(json.dumps(config))
        return str(self._root / "config.yml")

    def _gets(self, kind: str) -> int:
        # The registry logs a request after its response, so let it catch up.
        marker = f"/v2/?{uuid.uuid4()}"
        self._request("GET", marker)
        until(lambda: f"GET {marker}" in self._log.read_text())
        return len(re.findall(rf'"GET /v2/\S+/{kind}/\S+ HTTP/1.1" 200', self._log.read_text()))

    def _upload(self, path: str, media_type: str, data: bytes) -> dict[str, Any]:
        location = self._request("POST", f"/v2/{path}/blobs/uploads/")
        self._request("PUT", f"{location}&digest={digest_of(data)}", data)
        return _descriptor(media_type, data)

    def _put_manifest(self, name: str, manifest: Mapping[str, Any]) -> str:
        path, _, tag = name.partition(":")
        reference = f"{self.address}/{name}"
        data = self.manifests[reference] = json.dumps({"schemaVersion": 2, **manifest}).encode()
        self._request("PUT", f"/v2/{path}/manifests/{tag or 'latest'}", data, manifest["mediaType"])
        return reference

    def _request(
        self, method: str, url: str, body: bytes = b"", kind: str = "application/octet-stream"
    ) -> str:
        headers = {"Content-Type": kind}
        if self.users:
            headers["Authorization"] = f"Basic {_basic(*next(iter(self.users.items())))}"
        with closing(http.client.HTTPConnection(self.address)) as connection:
            connection.request(method, url, body, headers)
            response = connection.getresponse()
            text = response.read()
            assert response.status < 300, text
            return response.getheader("Location", "")


def _descriptor(media_type: str, data: bytes) -> dict[str, Any]:
    return {"mediaType": media_type, "digest": digest_of(data), "size": len(data)}


def _compress(data: bytes, compression: str) -> bytes:
    if compression == "zstd":
        return subprocess.check_output(["zstd", "-c"], input=data)
    return gzip.compress(data, 1, mtime=0) if compression == "gzip" else data


def _basic(user: str, password: str) -> str:
    return base64.b64encode(f"{user}:{password}".encode()).decode()


def _bcrypt(password: str) -> str:
    # The registry accepts only bcrypt, and Python 3.13 has no crypt module.
    crypt = ctypes.CDLL("libcrypt.so.1").crypt
    crypt.restype = ctypes.c_char_p
    return str(crypt(password.encode(), b"$2b$04$" + b"." * 22).decode())
