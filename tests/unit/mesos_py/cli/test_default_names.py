"""The name of a run without --name."""

import pytest

from mesos_py.cli.default_names import default_name


@pytest.mark.parametrize(
    ("command", "name"),
    [
        ("A=x;sleep 500", "sleep"),
        ("A='x y' B=\"$C d\" && ./bin/train.sh secret", "train.sh"),
        ('"$HOME/bin/train" secret', "train"),
        ("ls;/data/secret", "ls"),
        ("A=$(cat secret) sleep", "run"),
        ('A="$(echo " secret ")" sleep', "run"),
        ("A=`cat secret ` sleep", "run"),
        (r"A=a\ secret sleep", "run"),
        (r"A=$'a\' secret ' sleep", "run"),
        ("A=(a secret ); sleep", "run"),
        ("A=secret", "run"),
        ("echo>/tmp/secret", "run"),
        ("'echo secret'", "run"),
    ],
)
def test_shell_command_is_named_after_its_program_or_else_run(command, name):
    assert default_name([command], shell=True) == name


@pytest.mark.parametrize("words", [["A=secret", "sleep"], ["train --key a/secret", "-v"]])
def test_first_word_that_is_not_a_plain_path_gives_no_name(words):
    assert default_name(words, shell=False) == "run"


@pytest.mark.parametrize(
    ("words", "shell", "name"),
    [([], False, "train"), (["secret", "-v"], False, "train"), (["sleep 1"], True, "sleep")],
)
def test_possible_arguments_of_an_entrypoint_give_the_name_of_the_image(words, shell, name):
    assert default_name(words, shell=shell, image="host:5000/team/train:v2") == name
