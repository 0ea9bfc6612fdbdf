"""Small Python projects whose packages install without a network."""

import os
import subprocess
import sys
import zipfile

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


def lock(root):
    argv = [uv.find_uv_bin(), "lock", "-q", "--offline", "--no-cache", "-p", sys.executable]
    subprocess.run(argv, cwd=root, env={"PATH": os.defpath}, check=True)
