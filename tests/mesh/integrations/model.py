"""
A model that calls tools, behind OpenAI's two APIs and Anthropic's. It keeps its own bill.

The user's last message is its plan: a JSON list of replies, each a list of tool calls. For any
other text it follows `REFUND`. Its last reply lists the results that it has got.

The formats and prices are those of `tests.mesh.api.sdk.provider`, with the tool calls that the
clients' own types describe. Like a real model, it proposes another amount each time. Like the real
APIs, it refuses a tool call without a result, and streams a chat's usage only on request.
"""

import json
import threading
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler

from tests.http_server import ThreadingHTTPServer
from tests.mesh.api.sdk.provider import Provider

ANY_AMOUNT = "any amount"


def call(tool, **arguments):
    return {"name": tool, "arguments": arguments}


def plan(*replies):
    return json.dumps(replies)


REFUND = plan(
    [call("look_up", order=17), call("look_up", order=18)],
    [call("refund", order=17, amount=ANY_AMOUNT)],
)


class Model:
    """
    Attributes:
        refusals: The HTTP statuses for requests, by their numbers. Refused ones cost nothing.
        call_id: The id of every tool call, as some providers give; None for unique ones.
        keeps_alive: Clients may use a connection again, and leave it open after the test.
    """

    def __init__(self):
        self.bill = Provider(lambda request: {"content": request["answer"]})
        self.url = None
        self.received = 0
        self.refusals = {}
        self.call_id = None
        self.keeps_alive = False
        self.lock = threading.Lock()

    @property
    def paid(self):
        return len(self.bill.requests)

    def environment(self):
        return {
            "OPENAI_API_KEY": "dummy",
            "OPENAI_BASE_URL": f"{self.url}/v1",
            "OPENAI_AGENTS_DISABLE_TRACING": "1",
            "ANTHROPIC_API_KEY": "dummy",
            "ANTHROPIC_BASE_URL": self.url,
            "LANGSMITH_TRACING": "false",
            "FASTMCP_CHECK_FOR_UPDATES": "off",
        }

    def answer(self, path, request):
        """Return the status, the events of a stream, and the whole response."""
        self.received += 1
        prompt, results, unanswered = _conversation(request)
        if status := self.refusals.get(self.received, 400 if unanswered else None):
            return status, [], {"error": {"type": "error", "message": f"refused with {status}"}}
        calls = self._calls(prompt, len(results))
        text = "" if calls else json.dumps({"results": results})
        tools = [it.get("function", it).get("name") for it in request.get("tools", ())]
        if not calls and (output := {"final_result", "Summary"}.intersection(tools)):
            calls = [(f"call_{self.received}", output.pop(), text)]
        events, whole = self.bill.answer(path, {**request, "answer": text})
        api = path.partition("?")[0].rpartition("/")[2]
        add_calls = {"completions": _chat, "responses": _responses, "messages": _messages}[api]
        add_calls(events, whole, calls)
        if api == "completions" and not request.get("stream_options", {}).get("include_usage"):
            events.pop()
        both = json.dumps([events, whole])
        for prefix in ("chatcmpl-", "resp_", "msg_"):
            both = both.replace(f'"{prefix}1"', f'"{prefix}{self.received}"')
        return 200, *json.loads(both)

    def _calls(self, prompt, results):
        for reply in json.loads(prompt if prompt.startswith("[") else REFUND):
            if results <= 0:
                return [self._call(position, it) for position, it in enumerate(reply)]
            results -= len(reply)
        return []

    def _call(self, position, planned):
        arguments = {
            name: 100 + self.received if value == ANY_AMOUNT else value
            for name, value in planned["arguments"].items()
        }
        unique = f"call_{self.received}_{position}"
        call_id = unique if self.call_id is None else self.call_id
        return call_id, planned["name"], json.dumps(arguments)


def _text(content):
    if isinstance(content, str):
        return content
    return "".join(part.get("text", f"<{part['type']}>") for part in content)


def _conversation(request):
    """Return the last prompt, the tools' results since, and the number of calls without one."""
    prompt, results, unanswered = "", [], 0
    for message in request.get("messages") or request["input"]:
        content = message.get("content")
        blocks = content if isinstance(content, list) else []
        given = [it["content"] for it in blocks if it["type"] == "tool_result"]
        if message.get("role") == "tool" or message.get("type") == "function_call_output":
            given = [message.get("output", content)]
        elif message.get("role") == "user" and not given:
            prompt, results = _text(content), []
        results += map(_text, given)
        calls = [it for it in (message, *blocks) if it.get("type") in {"function_call", "tool_use"}]
        unanswered += len(calls) + len(message.get("tool_calls") or ()) - len(given)
    return prompt, results, unanswered


def _chat(events, whole, calls):
    if calls:
        # The first event shares this message.
        whole["choices"][0]["message"]["tool_calls"] = [
            {"index": n, "id": id_, "type": "function", "function": {"name": name, "arguments": it}}
            for n, (id_, name, it) in enumerate(calls)
        ]
        for holder in (whole, events[1]):
            holder["choices"][0]["finish_reason"] = "tool_calls"


def _responses(events, whole, calls):
    head = {"type": "function_call", "status": "completed"}
    whole["output"] = [
        {**head, "id": f"fc_{id_}_{n}", "call_id": id_, "name": name, "arguments": arguments}
        for n, (id_, name, arguments) in enumerate(calls)
    ] or whole["output"]
    for index, item in enumerate(whole["output"]):
        place = {"output_index": index, "item_id": item["id"], "content_index": 0}
        empty = {"arguments": ""} if calls else {"content": []}
        kind = "function_call_arguments" if calls else "output_text"
        text = item["arguments"] if calls else item["content"][0]["text"]
        events[-1:-1] = [
            {"type": "response.output_item.added", "item": item | empty, **place},
            {"type": f"response.{kind}.delta", "delta": text[:5], **place},
            {"type": f"response.{kind}.delta", "delta": text[5:], **place},
            {"type": "response.output_item.done", "item": item, **place},
        ]
    for number, event in enumerate(events):
        event["sequence_number"] = number


def _messages(events, whole, calls):
    # The client's `MessageDeltaUsage` has the cumulative input too. LangChain reads only that.
    events[-2]["usage"] = whole["usage"]
    if not calls:
        return
    whole["stop_reason"] = events[-2]["delta"]["stop_reason"] = "tool_use"
    whole["content"] = []
    del events[1:-2]
    for index, (id_, name, arguments) in enumerate(calls):
        block = {"type": "tool_use", "id": id_, "name": name, "input": {}}
        whole["content"].append({**block, "input": json.loads(arguments)})
        delta = {"type": "input_json_delta", "partial_json": arguments}
        events[-2:-2] = [
            {"type": "content_block_start", "index": index, "content_block": block},
            {"type": "content_block_delta", "index": index, "delta": delta},
            {"type": "content_block_stop", "index": index},
        ]


def _as_stream(event):
    name = f"event: {event['type']}\n" if "type" in event else ""
    return f"{name}data: {json.dumps(event)}\n\n"


@contextmanager
def serving_model():
    model = Model()

    class Handler(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_POST(self):
            request = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            with model.lock:
                status, events, whole = model.answer(self.path, request)
            is_stream = request.get("stream") and events
            body = "".join(map(_as_stream, events)) if is_stream else json.dumps(whole)
            with suppress(ConnectionError):  # The agent was killed or cancelled.
                self.send_response(status)
                kind = "text/event-stream" if is_stream else "application/json"
                self.send_header("Content-Type", kind)
                # Both clients obey this header, so that a refusal reaches the framework at once.
                self.send_header("x-should-retry", "false")
                self.send_header("Content-Length", len(body.encode()))
                self.send_header("Connection", "keep-alive" if model.keeps_alive else "close")
                self.end_headers()
                self.wfile.write(body.encode())

        def log_message(self, *_):
            pass

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        model.url = f"http://127.0.0.1:{server.server_port}"
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield model
        finally:
            server.shutdown()
