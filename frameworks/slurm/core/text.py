"""Keep the text that users submit from acting on a terminal."""


def printable(text: str) -> str:
    """Return valid UTF-8 in which "?" stands for each control or formatting character."""
    return text if text.isprintable() else "".join(c if c.isprintable() else "?" for c in text)


def one_line(text: str) -> str:
    """Return `printable` text with spaces for line breaks, so that it cannot forge a row."""
    return text if text.isprintable() else printable(" ".join(text.splitlines()))
