"""The pacer knows an error inside OpenAI's stream, as each framework raises it."""

import asyncio

import pytest

from mesh.api.sdk.raised.failures import source_of
from mesh.runs.pacer import Source

pytestmark = pytest.mark.slow

RESPONSE = {"id": "resp_1", "object": "response", "created_at": 1, "model": "gpt-4o", "output": []}
#: The first is the form that users report. The API's reference has the others.
EVENTS = {
    "nested": lambda error: {"type": "error", "error": {"type": "tokens", **error}},
    "flat": lambda error: {"type": "error", **error},
    "failed": lambda error: {
        "type": "response.failed",
        "response": {**RESPONSE, "status": "failed", "error": error},
    },
}
SOURCES = {
    "rate_limit_exceeded": Source.RATE_LIMIT,
    "server_error": Source.OUTAGE,
    "invalid_prompt": Source.UNKNOWN,
}


@pytest.mark.parametrize("form", EVENTS)
def test_code_of_the_event_decides(framework, model, form):
    sources = {}
    for code in SOURCES:
        begun = {"type": "response.created", "response": {**RESPONSE, "status": "in_progress"}}
        events = [begun, EVENTS[form]({"code": code, "message": "Not now"})]
        model.answer = lambda *_, events=events: (200, events, {})
        with pytest.raises(Exception, match="Not now") as raised:
            asyncio.run(framework(api="responses").stream("Hello"))
        sources[code] = source_of(raised.value)
    assert sources == SOURCES
