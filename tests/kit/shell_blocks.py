"""The shell commands in a Markdown page."""

import re


def command_blocks(markdown):
    """Return the commands of each `sh` or `console` block, without prompts and output."""
    blocks = re.findall(r"^```(sh|console)\n(.*?)^```$", markdown, re.M | re.S)
    return [
        text if language == "sh" else "".join(re.findall(r"^\$ (.*\n)", text, re.M))
        for language, text in blocks
    ]
