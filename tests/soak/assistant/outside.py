"""A provider with OpenAI's protocol, and a bank without idempotency keys. Both note each call."""

from __future__ import annotations

import itertools
import json
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

#: Ends each whole reply.
END = "Bye."


class Outside(ThreadingHTTPServer):
    """
    A reply repeats the question, and has its call's number in every further token.

    So a text that is pieced together from two calls equals no reply of the provider.
    """

    request_queue_size = 128

    def __init__(self, address: str, note: Callable[..., None], delay_s: float) -> None:
        super().__init__((address, 0), _Request)
        self.note = note
        self.delay_s = delay_s
        self.numbers = itertools.count(1)
        self.revoked_keys: set[str] = set()
        #: The reply to a question with one of these texts stands still until its event is set.
        self.holds: dict[str, threading.Event] = {}
        url = f"http://{address}:{self.server_port}"
        self.environment = {
            "OPENAI_BASE_URL": f"{url}/v1",
            "OPENAI_API_KEY": "shared",
            "BANK_URL": f"{url}/refunds",
        }

    @contextmanager
    def serving(self) -> Iterator[Outside]:
        threading.Thread(target=self.serve_forever, daemon=True).start()
        try:
            yield self
        finally:
            for hold in self.holds.values():
                hold.set()
            self.shutdown()
            self.server_close()


class _Request(BaseHTTPRequestHandler):
    server: Outside

    def do_POST(self) -> None:
        # The caller may be killed at any time.
        with suppress(OSError, json.JSONDecodeError):
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            if self.path == "/refunds":
                self._pay(body)
            elif self.headers["Authorization"].removeprefix("Bearer ") in self.server.revoked_keys:
                self.server.note("refused", question=body["messages"][-1]["content"])
                self._begin(401, "application/json")
                self.wfile.write(b'{"error": {"message": "Incorrect API key provided"}}')
            else:
                self._reply(body["messages"])

    def _pay(self, payment: dict[str, Any]) -> None:
        self.server.note("paid", **payment)
        time.sleep(5 * self.server.delay_s)
        self._begin(200, "text/plain")
        self.wfile.write(b"receipt")

    def _reply(self, messages: list[dict[str, str]]) -> None:
        *earlier, question = (it["content"] for it in messages if it["role"] == "user")
        number = next(self.server.numbers)
        tokens = [f"{question} ", *(f"{letter}{number} " for letter in "abcd"), END]
        caller = self.client_address[0]
        self.server.note(
            "model", question=question, earlier=earlier, text="".join(tokens), caller=caller
        )
        self._begin(200, "text/event-stream")
        for token in tokens:
            chunk = {"choices": [{"index": 0, "delta": {"content": token}}]}
            self.wfile.write(f"data: {json.dumps(chunk)}\n\n".encode())
            if hold := self.server.holds.get(question):
                hold.wait()
            time.sleep(self.server.delay_s)
        self.wfile.write(b"data: [DONE]\n\n")

    def _begin(self, status: int, content_type: str) -> None:
        self.send_response(status)
        self.send_header("Content-Type", content_type)
        self.end_headers()

    def log_message(self, *_: Any) -> None:
        pass
