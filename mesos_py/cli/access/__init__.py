"""The client's side of shells, SSH, forwarded ports and the console."""
