"""Which changes of a project give it another environment."""

import pytest

from agent.venvs.keys import key_of
from agent.venvs.steps import _snapshot
from mesos_py.builders.tasks import command_info
from mesos_py.model.task_input import UPLOAD_PREFIX
from tests.kit.projects import write

FILES = {
    "pyproject.toml": "[project]\ndependencies = ['a']\n",
    "uv.lock": 'source = { editable = "member" }\n',
    "requirements.txt": "-r more/base.txt # note\n-e ./member[x]\n--find-links=wheels\nb==${B}\n",
    "more/base.txt": "-cpins.txt\n-r base.txt\n",
    "member/setup.py": "",
    "wheels/a-1.whl": "",
}


@pytest.mark.parametrize(
    ("file", "name", "text", "differs"),
    [
        ("uv.lock", "uv.lock", "other", True),
        ("uv.lock", ".python-version", "3.13", True),
        ("uv.lock", "pyproject.toml", "[project]\ndependencies = ['b']", True),
        ("uv.lock", "member/pyproject.toml", "[project]\ndependencies = ['b']", True),
        ("uv.lock", "pyproject.toml", FILES["pyproject.toml"] + "[tool.ruff]", False),
        ("uv.lock", "train.py", "edited", False),
        ("requirements.txt", "more/pins.txt", "a==2", True),
        ("requirements.txt", "member/setup.py", "edited", True),
        ("requirements.txt", "wheels/a-1.whl", "rebuilt", True),
        ("requirements.txt", "member/code.py", "edited", False),
    ],
)
def test_key_changes_only_with_the_dependencies(tmp_path, file, name, text, differs):
    old, new = write(tmp_path / "a", FILES), write(tmp_path / "b", FILES | {name: text})
    assert (key_of(old, file, {}) != key_of(new, file, {})) == differs


def test_key_depends_on_uvs_settings_but_not_on_credentials(tmp_path):
    write(tmp_path, FILES)
    names = "SEED", "UV_INDEX_LAB_PASSWORD", "UV_PYTHON", "B"
    plain = key_of(tmp_path, "requirements.txt", {})
    changed = [each for each in names if key_of(tmp_path, "requirements.txt", {each: "1"}) != plain]
    assert changed == ["UV_PYTHON", "B"]


def test_projects_own_install_is_reused_only_with_equal_uploads_and_variables():
    def digest(uri=UPLOAD_PREFIX + "a" * 64, **env):
        return _snapshot(command_info("true", uris=[uri], env=env))

    assert digest() == digest(MESOS_PY_INSTANCE="1") != digest(SETUPTOOLS_SCM_PRETEND_VERSION="2")
    assert digest() != digest(UPLOAD_PREFIX + "b" * 64)
    assert digest("/srv/project.tar") == ""
