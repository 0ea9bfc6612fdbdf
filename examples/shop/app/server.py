"""A shop in which POST places an order and GET counts the orders. Usage: server.py HOST PORT."""

import logging
import subprocess
import sys
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

RELEASE = "1"


class Shop(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        if self.path == "/alive":
            self.reply(HTTPStatus.OK, b"alive\n")
        else:
            self.query("select count(*) from orders")

    def do_POST(self) -> None:
        self.query("insert into orders default values returning id")

    def query(self, sql: str) -> None:
        # Call psql, so that the example does not depend on a database driver.
        argv = ["psql", "-XAtq", "-c", sql, Path("database-url").read_text().strip()]
        done = subprocess.run(argv, stdout=subprocess.PIPE, check=False)
        self.reply(
            HTTPStatus.SERVICE_UNAVAILABLE if done.returncode else HTTPStatus.OK, done.stdout
        )

    def reply(self, status: HTTPStatus, body: bytes) -> None:
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Release", RELEASE)
        self.end_headers()
        self.wfile.write(body)

    def log_request(self, code: int | str = "-", size: int | str = "-") -> None:
        logging.getLogger("access").info("%r %s", self.requestline, code)


if __name__ == "__main__":
    logging.basicConfig(filename="access.log", level=logging.INFO, format="%(asctime)s %(message)s")
    ThreadingHTTPServer((sys.argv[1], int(sys.argv[2])), Shop).serve_forever()
