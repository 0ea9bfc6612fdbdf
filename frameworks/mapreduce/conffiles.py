"""Hadoop XML configuration files (`-conf FILE`)."""

from __future__ import annotations

from xml.etree import ElementTree as ET

from mesos_py.config.textfiles import read_text
from mesos_py.errors import InvalidValue


def read_properties(option: str, path: str) -> dict[str, str]:
    """Read the properties of a `<configuration>` document. Raises InvalidValue."""
    text = read_text(option, path)
    if "<!ENTITY" in text:
        raise InvalidValue(option, path, "must not declare XML entities")
    try:
        root = ET.fromstring(text.lstrip())
    except ET.ParseError as error:
        raise InvalidValue(option, path, f"is not valid XML: {error}") from None
    if root.tag != "configuration":
        raise InvalidValue(option, path, "must have a <configuration> root element")
    found = {}
    for element in root:
        name = element.findtext("name", element.get("name", "")).strip()
        if element.tag != "property" or not name:
            raise InvalidValue(option, path, f"<{element.tag}> is not a <property> with a <name>")
        # Hadoop treats an empty value as unset.
        if value := element.findtext("value", element.get("value", "")):
            found[name] = value
    return found
