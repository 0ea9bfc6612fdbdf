"""The file of `mesos-py master --notifications`."""

import sys

import pytest

from mesos_py.errors import InvalidValue
from mesos_py.notifications import sending
from mesos_py.notifications.channels import Channel, parse_channels, route

# Apprise imports this module.
pytestmark = pytest.mark.filterwarnings("ignore:'imghdr' is deprecated")

CHAT = "[channels.chat]\nurl = 'json://127.0.0.1/hunter2'\n"
MAIL = "[channels.mail]\nurl = 'mailto://u:hunter2@127.0.0.1?from=a@lab.example'\n"
DOMAIN = "domain = 'lab.example'\n"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("", "has no .channels.NAME. table"),
        (MAIL, "channels.mail.domain: .* is required"),
        (MAIL + "domain = '@lab'", "domain: '@lab': must be a domain"),
        (MAIL + "addresses = { a = 'b' }", "addresses.a: 'b': must be one plain address"),
        (MAIL + "password = 'hunter2'", "password: .* is not a known field"),
        (MAIL.replace("?", "?to=b@lab.example&") + DOMAIN, "must set no recipient"),
        (MAIL.replace("?", "?format=html&") + DOMAIN, "or format"),
        (CHAT + MAIL + DOMAIN, "default: .* must be one of chat, mail"),
        ("default = 'json://hunter2'\n" + CHAT, "default: "),
        (CHAT + DOMAIN, "needs a mailto"),
        (CHAT.replace("json", "jason"), "channels.chat.url: .* must be an Apprise URL"),
        (CHAT.replace("'", ""), "is not valid TOML"),
    ],
)
def test_invalid_file_is_refused_without_showing_a_secret(tmp_path, capfd, text, message):
    (path := tmp_path / "n.toml").write_text(text)
    with pytest.raises(InvalidValue, match=message) as caught:
        sending.read_checked(path)
    assert "hunter2" not in f"{caught.value} {capfd.readouterr()}"


def test_missing_apprise_names_the_extra(tmp_path, monkeypatch):
    monkeypatch.setitem(sys.modules, "apprise", None)
    (path := tmp_path / "n.toml").write_text(CHAT)
    with pytest.raises(InvalidValue, match=r"mesos-py\[notify\]"):
        sending.read_checked(path)


@pytest.mark.parametrize(
    ("to", "address"),
    [
        ("", ""),
        ("eve", "eve@lab.example"),
        ("bob", "b@home.example"),
        ("b@home.example", "b@home.example"),
        ("c@UNI.example", "c@UNI.example"),
    ],
)
def test_recipient_selects_the_mail_channel_and_its_address(to, address):
    more = "addresses.bob = 'b@home.example'\nallowed_domains = ['uni.example']\n"
    channels = parse_channels(f"default = 'chat'\n{MAIL}{DOMAIN}{more}{CHAT}", "file")
    assert route(channels, "", to, "ann") == (channels["mail" if to else "chat"], address)


DIRECTORY = f"{MAIL}{DOMAIN}account_domains = ['ad.lab.example', 'AD']\n"


@pytest.mark.parametrize("owner", ["ann@ad.lab.example", "AD\\ann", "AD+ann", "ann@lab.example"])
def test_owner_in_an_account_domain_gets_mail_in_the_channels_domain(owner):
    assert route(parse_channels(DIRECTORY, "file"), "", "", owner)[1] == "ann@lab.example"


@pytest.mark.parametrize("owner", ["ann@students.lab.example", "STUDENTS\\ann"])
def test_namesake_in_another_domain_has_no_address(owner):
    with pytest.raises(InvalidValue, match=r"allowed domain|has no address"):
        route(parse_channels(DIRECTORY, "file"), "", "", owner)


@pytest.mark.parametrize(("query", "timeout_s"), [("", 30), ("?rto=2", 2)])
def test_webhook_has_30_seconds_to_answer_unless_its_url_sets_a_timeout(query, timeout_s):
    channel = Channel("chat", f"json://127.0.0.1/{query}")
    assert sending._service(channel, "").socket_read_timeout == timeout_s
