"""An ssh replacement for Open MPI, run as `agent.py SOCKET HOST COMMAND...`.

It sends the command to the runner over a Unix socket and exits with 0 if it is accepted.
"""

import json
import socket
import sys

_TIMEOUT_S = 30


def main() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        connection.settimeout(_TIMEOUT_S)
        connection.connect(sys.argv[1])
        connection.sendall(
            json.dumps({"host": sys.argv[2], "words": sys.argv[3:]}).encode() + b"\n"
        )
        response = connection.recv(100)
    sys.exit(0 if response == b"ok\n" else "the runner does not know that host")


if __name__ == "__main__":
    main()
