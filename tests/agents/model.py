"""
A scripted model server on loopback, for running real coding agents without an account.

It answers the streaming endpoints of Anthropic, OpenAI (Responses) and Gemini. Each request that
offers tools takes the next step of the script; other requests, such as for a title, get a word.
"""

from __future__ import annotations

import itertools
import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple

#: The usage that a response reports by default.
INPUT_TOKENS, OUTPUT_TOKENS = 700, 30

Json = dict[str, Any]


class Tokens(NamedTuple):
    """A request's tokens. The input is *plain*, *read* from the cache, or *written* to it."""

    plain: int = INPUT_TOKENS
    output: int = OUTPUT_TOKENS
    read: int = 0
    written: int = 0

    @property
    def prompt(self) -> int:
        return self.plain + self.read + self.written


@dataclass
class Text:
    """A message; with *is_cut*, one that ends at the model's output limit."""

    text: str
    is_cut: bool = False


@dataclass
class ToolCall:
    """A tool call. Codex takes a string for its `exec` tool, which runs JavaScript."""

    tool: str
    arguments: Json | str
    namespace: str | None = None


@dataclass
class Reject:
    """An HTTP error, for this request and all later ones."""

    status: int
    body: Json
    headers: dict[str, str] = field(default_factory=dict)


Step = Text | ToolCall | Reject
_serial = itertools.count(1)


def _anthropic(step: Text | ToolCall, request: Json, tokens: Tokens) -> list[Json]:
    if isinstance(step, Text):
        start, stop = {"type": "text", "text": ""}, "max_tokens" if step.is_cut else "end_turn"
        delta = {"type": "text_delta", "text": step.text}
    else:
        start = {"type": "tool_use", "id": f"toolu_{next(_serial)}", "name": step.tool, "input": {}}
        delta = {"type": "input_json_delta", "partial_json": json.dumps(step.arguments)}
        stop = "tool_use"
    lifetime = "1h" if '"ttl": "1h"' in json.dumps(request) else "5m"
    usage = {
        "input_tokens": tokens.plain,
        "cache_read_input_tokens": tokens.read,
        "cache_creation_input_tokens": tokens.written,
        "cache_creation": {f"ephemeral_{lifetime}_input_tokens": tokens.written},
    }
    message = {
        "id": f"msg_{next(_serial)}",
        "type": "message",
        "role": "assistant",
        "model": request["model"],
        "content": [],
        "usage": {**usage, "output_tokens": 1},
    }
    end = {"delta": {"stop_reason": stop}, "usage": {"output_tokens": tokens.output}}
    return [
        {"type": "message_start", "message": message},
        {"type": "content_block_start", "index": 0, "content_block": start},
        {"type": "content_block_delta", "index": 0, "delta": delta},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", **end},
        {"type": "message_stop"},
    ]


def _openai(step: Text | ToolCall, tokens: Tokens) -> list[Json]:
    serial = next(_serial)
    if isinstance(step, Text):
        item = {"type": "message", "id": f"msg_{serial}", "role": "assistant"}
        item["content"] = [{"type": "output_text", "text": step.text}]
    elif step.namespace:
        item = {"type": "function_call", "call_id": f"call_{serial}", "name": step.tool}
        item |= {"namespace": step.namespace, "arguments": json.dumps(step.arguments)}
    else:
        item = {"type": "custom_tool_call", "call_id": f"call_{serial}", "name": step.tool}
        item["input"] = step.arguments
    response = {"id": f"resp_{serial}"}
    usage = {"input_tokens": tokens.prompt, "output_tokens": tokens.output}
    usage["total_tokens"] = sum(usage.values())
    usage["input_tokens_details"] = {
        "cached_tokens": tokens.read,
        "cache_write_tokens": tokens.written,
    }
    end = {"type": "response.completed", "response": {**response, "usage": usage}}
    if isinstance(step, Text) and step.is_cut:
        end["type"] = "response.incomplete"
        end["response"]["incomplete_details"] = {"reason": "max_output_tokens"}
    return [
        {"type": "response.created", "response": response},
        {"type": "response.output_item.done", "item": item},
        end,
    ]


def _gemini(step: Text | ToolCall, tokens: Tokens) -> list[Json]:
    if isinstance(step, Text):
        part: Json = {"text": step.text}
    else:
        part = {"functionCall": {"name": step.tool, "args": step.arguments}}
    usage = {"promptTokenCount": tokens.prompt, "candidatesTokenCount": tokens.output}
    usage["totalTokenCount"] = sum(usage.values())
    usage["cachedContentTokenCount"] = tokens.read
    content = {"role": "model", "parts": [part]}
    reason = "MAX_TOKENS" if isinstance(step, Text) and step.is_cut else "STOP"
    return [{"candidates": [{"content": content, "finishReason": reason}], "usageMetadata": usage}]


class Model(ThreadingHTTPServer):
    """
    The server.

    Attributes:
        requests: The body of each request that took a step; `models` has the model that it named.
        refuse: Returns the error for a request's body, if it is to have one.
    """

    request_queue_size = 128

    def __init__(self, handler: type[Handler] | None = None) -> None:
        super().__init__(("127.0.0.1", 0), handler or Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.script: list[Step] = []
        self.requests: list[str] = []
        self.models: list[str] = []
        self.refuse: Callable[[str], Reject | None] = lambda _: None

    def charge(self, _body: str, _path: str) -> Tokens:
        """Return the usage of a request that is answered."""
        return Tokens()

    def next_step(self, body: str, path: str) -> Step:
        if refusal := self.refuse(body):
            return refusal
        if self.script and isinstance(self.script[0], Reject):
            return self.script[0]
        if '"tools":[{' not in body.replace(" ", ""):
            return Text("ok")
        self.requests.append(body)
        self.models.append(json.loads(body).get("model", path))
        return self.script.pop(0) if self.script else Text("The script has ended.")


class Handler(BaseHTTPRequestHandler):
    server: Model

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        path = self.path.split("?")[0]
        if not path.endswith(("/messages", "/responses", ":streamGenerateContent")):
            self.send_error(404)
            return
        step = self.server.next_step(body, path)
        if isinstance(step, Reject):
            headers = {"Content-Type": "application/json", **step.headers}
            self._send(step.status, headers, json.dumps(step.body))
            return
        tokens = self.server.charge(body, path)
        if path.endswith("/messages"):
            events = _anthropic(step, json.loads(body), tokens)
        else:
            events = (_openai if path.endswith("/responses") else _gemini)(step, tokens)
        self._send(200, {"Content-Type": "text/event-stream"}, "".join(map(_frame, events)))

    def _send(self, status: int, headers: dict[str, str], text: str) -> None:
        self.send_response(status)
        for name, value in {**headers, "Content-Length": str(len(text.encode()))}.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(text.encode())

    def log_message(self, *_: object) -> None:
        return


def _frame(event: Json) -> str:
    name = f"event: {event['type']}\n" if "type" in event else ""
    return f"{name}data: {json.dumps(event)}\n\n"


@contextmanager
def serving(server: Model | None = None) -> Iterator[Model]:
    """Run a model server in a thread."""
    with server or Model() as model:
        thread = threading.Thread(target=model.serve_forever)
        thread.start()
        try:
            yield model
        finally:
            model.shutdown()
            thread.join()
