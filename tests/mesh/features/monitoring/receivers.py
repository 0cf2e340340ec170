"""A webhook and a mail server on the loopback interface, which keep what they receive."""

from __future__ import annotations

import json
import socketserver
import threading
from contextlib import contextmanager
from email import message_from_bytes, policy
from http.server import BaseHTTPRequestHandler

from attrs import define, field

from tests.http_server import HTTPServer


@contextmanager
def serving(server):
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield server.server_address[1]
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


@define
class Receivers:
    """The webhook keeps a post only while `status` is 204; with None it does not speak HTTP."""

    url: str = ""
    mail_server: str = ""
    status: int | None = 204
    posts: list = field(factory=list)
    mails: list = field(factory=list)


@contextmanager
def receivers():
    got = Receivers()

    class Hook(BaseHTTPRequestHandler):
        def do_POST(self):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            assert self.headers["User-Agent"].startswith("worknode-mesh/")
            got.posts += [body] * (got.status == 204)
            if got.status is None:
                self.wfile.write(b"SSH-2.0-other\r\n")
                return
            self.send_response(got.status)
            self.send_header("Location", "/moved")
            self.end_headers()

        def do_GET(self):
            self.send_response(200)
            self.end_headers()

        def log_message(self, *_):
            pass

    class Mailbox(socketserver.StreamRequestHandler):
        def handle(self):
            self.wfile.write(b"220 here\r\n")
            while (command := self.rfile.readline().strip().lower()) not in {b"", b"quit"}:
                if command == b"data":
                    self.wfile.write(b"354 go on\r\n")
                    data = b"".join(iter(self.rfile.readline, b".\r\n"))
                    assert data.isascii(), "the server did not offer 8BITMIME"
                    got.mails.append(message_from_bytes(data, policy=policy.default))
                self.wfile.write(b"250 yes\r\n")
            self.wfile.write(b"221 bye\r\n")

    with (
        serving(HTTPServer(("127.0.0.1", 0), Hook)) as web,
        serving(socketserver.TCPServer(("127.0.0.1", 0), Mailbox)) as mail,
    ):
        got.url, got.mail_server = f"http://127.0.0.1:{web}/hook", f"smtp://127.0.0.1:{mail}"
        yield got
