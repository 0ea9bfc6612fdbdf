"""An ssh replacement for Open MPI, run as `agent.py SOCKET HOST COMMAND...`.

It sends the command to the runner over a Unix socket and exits with 0 if it is accepted.
"""

import json
import socket
import sys

_ANSWER_WITHIN_S = 30


def main() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as asking:
        asking.settimeout(_ANSWER_WITHIN_S)
        asking.connect(sys.argv[1])
        asking.sendall(json.dumps({"host": sys.argv[2], "words": sys.argv[3:]}).encode() + b"\n")
        answer = asking.recv(100)
    sys.exit(0 if answer == b"ok\n" else "the runner does not know that host")


if __name__ == "__main__":
    main()
