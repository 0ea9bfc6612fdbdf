"""A `Message` keeps its names through the operations that build longer messages."""

import copy

from mesos_py.model.findings import Decision, with_decisions
from mesos_py.model.messages import Message, framework_name, joined, role_name


def test_a_message_is_equal_to_its_full_text():
    message = Message("for ", framework_name("train", "f-7"), " in ", role_name("lab"))
    assert message == "for framework 'train' (f-7) in role 'lab'"


def test_adding_joining_and_copying_keep_the_names():
    message = joined("; ", ["a " + role_name("x"), "", Decision(role_name("y") + " b")])
    assert copy.deepcopy(message).without_names() == "a role (hidden); role (hidden) b"


def test_an_f_string_hides_the_names():
    assert f"in {role_name('lab')}" == "in role (hidden)"


def test_a_decision_that_a_client_received_is_formatted_in_full():
    [decision] = with_decisions(["kept for role 'lab'"], {0: "train"})
    assert f"{decision}" == "kept for role 'lab'"
