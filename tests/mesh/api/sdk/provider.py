"""
A model provider on loopback, for the real clients of OpenAI and Anthropic. It keeps its own bill.

The formats are those of platform.openai.com/docs/api-reference (chat, responses, and their streams)
and docs.anthropic.com/en/api/messages-streaming. The prices are the providers' list prices.
As their guides to prompt caching say, OpenAI's input count includes cached tokens, and Anthropic's
includes neither those read from the cache nor those written to it.
"""

import json
import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler

from tests.http_server import ThreadingHTTPServer

GPT, CLAUDE = "gpt-4o", "claude-sonnet-4-5"
FRESH, PREFIX, OUTPUT = 300, 30_000, 200


class Provider:
    """Each prompt has a long prefix, which the first request of a model caches."""

    def __init__(self, reply):
        self.reply, self.requests, self.usd, self.url = reply, [], 0.0, None
        self._cached, self._lock = set(), threading.Lock()

    def answer(self, path, request):
        """Return the events of a stream, and the whole response."""
        with self._lock:
            is_cached = request["model"] in self._cached
            self._cached.add(request["model"])
            self.requests.append(request)
            if request["model"] == CLAUDE:
                micros = 3 * FRESH + (0.3 if is_cached else 3.75) * PREFIX + 15 * OUTPUT
            else:
                micros = 2.5 * FRESH + (1.25 if is_cached else 2.5) * PREFIX + 10 * OUTPUT
            self.usd += micros / 1e6
        api = {"completions": _chat, "responses": _responses, "messages": _messages}
        return api[path.partition("?")[0].rpartition("/")[2]](
            self.reply(request), is_cached * PREFIX
        )


def _chat(message, cached):
    message = {"role": "assistant", "content": None, **message}
    usage = {
        "prompt_tokens": FRESH + PREFIX, "completion_tokens": OUTPUT,
        "total_tokens": FRESH + PREFIX + OUTPUT, "prompt_tokens_details": {"cached_tokens": cached},
    }  # fmt: skip
    head = {"id": "chatcmpl-1", "created": 1, "model": f"{GPT}-2024-08-06"}
    choice = {"index": 0, "finish_reason": "tool_calls" if "tool_calls" in message else "stop"}
    chunk = {**head, "object": "chat.completion.chunk", "usage": None}
    events = [
        {**chunk, "choices": [{"index": 0, "delta": message}]},
        {**chunk, "choices": [{**choice, "delta": {}}]},
        {**chunk, "choices": [], "usage": usage},
    ]
    choices = [{**choice, "message": message}]
    return events, {**head, "object": "chat.completion", "choices": choices, "usage": usage}


def _responses(message, cached):
    text = {"type": "output_text", "text": message["content"], "annotations": []}
    item = {"type": "message", "id": "msg_1", "role": "assistant", "status": "completed"}
    whole = {
        "id": "resp_1", "object": "response", "created_at": 1, "model": GPT, "status": "completed",
        "output": [{**item, "content": [text]}], "parallel_tool_calls": True, "tools": [],
        "tool_choice": "auto",
        "usage": {
            "input_tokens": FRESH + PREFIX, "input_tokens_details": {"cached_tokens": cached},
            "output_tokens": OUTPUT, "output_tokens_details": {"reasoning_tokens": 0},
            "total_tokens": FRESH + PREFIX + OUTPUT,
        },
    }  # fmt: skip
    begun = {**whole, "status": "in_progress", "output": [], "usage": None}
    return [
        {"type": "response.created", "sequence_number": 0, "response": begun},
        {"type": "response.completed", "sequence_number": 1, "response": whole},
    ], whole


def _messages(message, cached):
    usage = {
        "input_tokens": FRESH, "cache_read_input_tokens": cached,
        "cache_creation_input_tokens": PREFIX - cached, "output_tokens": OUTPUT,
    }  # fmt: skip
    block, end = {"type": "text", "text": message["content"]}, {"stop_reason": "end_turn"}
    head = {"id": "msg_1", "type": "message", "role": "assistant", "model": CLAUDE}
    begun = {**head, "content": [], "usage": {**usage, "output_tokens": 1}}
    return [
        {"type": "message_start", "message": begun},
        {"type": "content_block_start", "index": 0, "content_block": {**block, "text": ""}},
        {"type": "content_block_delta", "index": 0, "delta": {**block, "type": "text_delta"}},
        {"type": "content_block_stop", "index": 0},
        {"type": "message_delta", "delta": end, "usage": {"output_tokens": OUTPUT}},
        {"type": "message_stop"},
    ], {**head, **end, "content": [block], "usage": usage}


@contextmanager
def provider(reply=lambda _: {"content": "An answer."}):
    """*reply* gives the assistant's message for a request, which has been billed by then."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            events, whole = mock.answer(self.path, request)
            kind, body = "application/json", json.dumps(whole)
            if request.get("stream"):
                named = (f"event: {it['type']}\n" if "type" in it else "" for it in events)
                pairs = zip(named, map(json.dumps, events), strict=True)
                kind, body = "text/event-stream", "".join(f"{a}data: {b}\n\n" for a, b in pairs)
            self.send_response(200)
            self.send_header("Content-Type", kind)
            self.end_headers()
            self.wfile.write(body.encode())

        def log_message(self, *_):
            pass

    mock = Provider(reply)
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        mock.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield mock
        finally:
            server.shutdown()
