"""Small Python projects whose packages install without a network."""

import base64
import contextlib
import functools
import hashlib
import http.server
import json
import os
import subprocess
import sys
import threading
import zipfile
from pathlib import Path

import uv

PYPROJECT = """\
[project]
name = "study"
version = "1"
requires-python = ">=3.8"
dependencies = ["dep"]
scripts = { study = "study:main" }

[build-system]
requires = ["uv_build"]
build-backend = "uv_build"

[tool.uv]
no-index = true
find-links = ["wheels"]
"""
MODULE = (
    "import dep\ndef label():\n    return f'{} {{dep.VERSION}}'\ndef main():\n    print(label())\n"
)


def write(root, files):
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return root


def add_wheel(root, version="1"):
    """Add the package `dep`, whose program `launch` imports the project as torchrun would."""
    info = f"dep-{version}.dist-info"
    files = {
        "dep.py": f"VERSION = {version!r}\ndef main():\n    import study\n    study.main()\n",
        f"dep-{version}.data/data/share/dep.txt": "data",
        f"{info}/METADATA": f"Metadata-Version: 2.1\nName: dep\nVersion: {version}\n",
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
        f"{info}/entry_points.txt": "[console_scripts]\nlaunch = dep:main\n",
    }
    files[f"{info}/RECORD"] = "".join(f"{name},,\n" for name in (*files, f"{info}/RECORD"))
    (root / "wheels").mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(root / f"wheels/dep-{version}-py3-none-any.whl", "w") as wheel:
        for name, text in files.items():
            wheel.writestr(zipfile.ZipInfo(name), text)


def make_project(root, word="first", file="uv.lock"):
    """Create a package under src/, whose program `study` prints `word` and dep's version."""
    write(root, {"pyproject.toml": PYPROJECT, "src/study/__init__.py": MODULE.format(word)})
    add_wheel(root)
    if file == "uv.lock":
        lock(root)
    else:
        write(root, {file: "--no-index\n-f wheels\n-e .\n"})
    return root


def lock(root, *options, **variables):
    argv = [uv.find_uv_bin(), "lock", "-q", "--no-cache", "-p", sys.executable, *options]
    variables = variables or {"UV_OFFLINE": "1"}
    subprocess.run(argv, cwd=root, env={"PATH": os.defpath, **variables}, check=True)


def publish(folder, name, version, code="", requires=()):
    """Write a wheel with a package that has `VERSION` and `code`, and return the wheel's path."""
    module = name.replace("-", "_")
    info = f"{module}-{version}.dist-info"
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n"
    files = {
        f"{module}/__init__.py": f"VERSION = {version!r}\n{code}",
        f"{info}/METADATA": metadata + "".join(f"Requires-Dist: {each}\n" for each in requires),
        f"{info}/WHEEL": "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n",
    }
    record = [f"{member},sha256={_digest(text)},{len(text)}" for member, text in files.items()]
    files[f"{info}/RECORD"] = "\n".join([*record, f"{info}/RECORD,,\n"])
    folder.mkdir(parents=True, exist_ok=True)
    with zipfile.ZipFile(path := folder / f"{module}-{version}-py3-none-any.whl", "w") as wheel:
        for member, text in files.items():
            wheel.writestr(zipfile.ZipInfo(member), text)
    return path


def _digest(text):
    return base64.urlsafe_b64encode(hashlib.sha256(text.encode()).digest()).decode().rstrip("=")


class _Indexes(http.server.SimpleHTTPRequestHandler):
    """Serves each folder of wheels as an index. Release N was uploaded in the year 2000 + N."""

    def do_GET(self):
        self.server.requests.append(self.path)
        if not self.path.endswith("/"):
            return super().do_GET()
        index, name = self.path.strip("/").split("/")
        files = [
            {
                "filename": each.name,
                "url": f"/{index}/{each.name}",
                "hashes": {"sha256": hashlib.sha256(each.read_bytes()).hexdigest()},
                "upload-time": f"200{each.name.split('-')[1][0]}-01-01T00:00:00Z",
            }
            for each in Path(self.directory, index).glob(f"{name.replace('-', '_')}-*.whl")
        ]
        self.send_response(200 if files else 404)
        self.send_header("Content-Type", "application/vnd.pypi.simple.v1+json")
        self.end_headers()
        page = {"meta": {"api-version": "1.0"}, "name": name, "files": files}
        return self.wfile.write(json.dumps(page).encode())

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serve_indexes(folder):
    """Yield a loopback server, which has its `url` and the paths of its `requests`."""
    handler = functools.partial(_Indexes, directory=folder)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        server.url, server.requests = f"http://127.0.0.1:{server.server_port}", []
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
