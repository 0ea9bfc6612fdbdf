"""The file of `mesos-py master --notifications`: the channels, and the addresses of users."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue

FLAG: Final = "--notifications"
HIDDEN: Final = "(hidden)"
_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,63}")
_DOMAIN: Final = re.compile(r"[A-Za-z0-9-]{1,63}(\.[A-Za-z0-9-]{1,63}){0,8}")
# Excludes "%", "!" and quotes, with which a mail server could be told to relay to another domain.
_ADDRESS: Final = re.compile(rf"[A-Za-z0-9_][A-Za-z0-9_.+-]{{0,63}}@{_DOMAIN.pattern}")
_MAIL_KEYS: Final = ("domain", "allowed_domains", "addresses", "account_domains")


@dataclass(frozen=True, slots=True)
class Channel:
    """A destination that the operator has configured. Its URL is a secret."""

    name: str
    url: str = field(repr=False)
    domain: str = ""
    allowed_domains: tuple[str, ...] = ()
    addresses: Mapping[str, str] = field(default_factory=dict)
    # The directory domains whose accounts get their mail in `domain`.
    account_domains: tuple[str, ...] = ()

    @property
    def is_mail(self) -> bool:
        """Whether each message has its own recipient."""
        return self.url.lower().startswith(("mailto://", "mailtos://"))

    def address_of(self, where: str, who: str) -> str:
        """Return the permitted address for a user name or an address. Raises InvalidValue."""
        if who in self.addresses or who in self.addresses.values():
            return self.addresses.get(who, who)
        name = self._without_account_domain(who)
        if "\\" in name or ("@" not in name and not self.domain):
            raise InvalidValue(where, who, f"has no address in the channel {self.name!r}")
        address = _address(where, name if "@" in name else f"{name}@{self.domain}")
        allowed = [each for each in (self.domain, *self.allowed_domains) if each]
        if address.partition("@")[2].lower() not in allowed:
            reason = f"is not in an allowed domain ({', '.join(allowed) or 'there is none'})"
            raise InvalidValue(where, who, reason)
        return address

    def _without_account_domain(self, who: str) -> str:
        """Return "ann" for ann@DOMAIN, DOMAIN\\ann or DOMAIN+ann, if DOMAIN is an account domain.

        Other names stay whole, because ann in another domain may be another person.
        """
        for domain in map(re.escape, self.account_domains):
            if match := re.fullmatch(rf"([^@]+)@{domain}|{domain}[\\+]([^@]+)", who, re.IGNORECASE):
                return match[1] or match[2]
        return who


def route(channels: Mapping[str, Channel], via: str, to: str, owner: str) -> tuple[Channel, str]:
    """Return the channel and mail address for a job's `notify`. Raises InvalidValue."""
    if not channels:
        reason = f"no notification channel is configured; the master needs {FLAG}"
        raise InvalidValue("notify", via or True, reason)
    suitable = (name for name, each in channels.items() if each.is_mail or not to)
    name = via or next(suitable, next(iter(channels)))
    channel = channels[fields.choice("notify.via", name, *channels)]
    if channel.is_mail:
        return channel, channel.address_of("notify.to" if to else "notify", to or owner)
    if to:
        raise InvalidValue("notify.to", to, f"the channel {name!r} does not send mail")
    return channel, ""


def parse_channels(text: str, source: str) -> dict[str, Channel]:
    """Return the channels by name, with the default first. Raises InvalidValue."""
    try:
        content = textfiles.parse_toml(FLAG, text, source=source)
        given = _table(FLAG, content, ("default", "channels"), "")
        tables = _table("channels", given.get("channels", {}))
        if not (found := {name: _channel(name, each) for name, each in tables.items()}):
            raise InvalidValue(FLAG, source, "has no [channels.NAME] table")
        only = next(iter(found)) if len(found) == 1 else None
        default = fields.choice("default", given.get("default", only), *found)
    except InvalidValue as error:
        # The operator may have put a URL into the wrong field.
        value = HIDDEN if "://" in str(error.value) else error.value
        raise InvalidValue(error.field, value, error.reason) from None
    return {default: found[default]} | found


def _table(
    where: str, value: object, keys: tuple[str, ...] | None = None, prefix: str | None = None
) -> dict[str, Any]:
    try:
        return fields.table(where, value, keys, prefix)
    except InvalidValue as error:
        # An unknown field may be a password.
        raise InvalidValue(error.field, HIDDEN, error.reason) from None


def _channel(name: str, value: object) -> Channel:
    if not _NAME.fullmatch(name):
        raise InvalidValue("channels", name, "must be up to 64 letters, digits, '_' and '-'")
    where = f"channels.{name}"
    given = _table(where, value, ("url", *_MAIL_KEYS))
    listed = fields.texts(f"{where}.addresses", given.get("addresses", {}))
    channel = Channel(
        name,
        fields.string(f"{where}.url", given.get("url")).strip(),
        _domain(f"{where}.domain", given["domain"]) if "domain" in given else "",
        fields.items(f"{where}.allowed_domains", given.get("allowed_domains", []), 100, _domain),
        {user: _address(f"{where}.addresses.{user}", each) for user, each in listed.items()},
        fields.items(f"{where}.account_domains", given.get("account_domains", []), 100, _domain),
    )
    if not channel.is_mail:
        fields.refuse(given, _MAIL_KEYS, "needs a mailto:// or mailtos:// URL", f"{where}.")
    elif not (channel.domain or channel.addresses):
        raise InvalidValue(f"{where}.domain", None, "is required unless addresses lists the users")
    return channel


def _domain(where: str, value: object) -> str:
    if not _DOMAIN.fullmatch(domain := fields.string(where, value)):
        raise InvalidValue(where, value, "must be a domain such as lab.example")
    return domain.lower()


def _address(where: str, value: str) -> str:
    if not _ADDRESS.fullmatch(value):
        raise InvalidValue(where, value, "must be one plain address such as ann@lab.example")
    return value
