"""Turns a graph's `interrupt` into questions to a person, and the answers into its result."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from langgraph.errors import is_invalid_resume
from langgraph.types import Interrupt

from crdt.classes import frozen
from mesh.api.sdk.errors import Fail
from mesh.api.sdk.journal import Journal
from mesh.api.sdk.replay.scopes import Scope
from mesh.integrations.objects import add_class

_REFUSALS: Final = frozenset({"no", "n", "false"})
#: A question has at most 64 KiB. Each argument is cut first, so that a long one hides no other.
_QUESTION_CHARACTERS_MAX: Final = 15_000
_ARGUMENT_CHARACTERS_MAX: Final = 4_000
#: An argument of this length, such as an amount or an address, is never cut.
_SHORT_CHARACTERS_MAX: Final = 200
_DECLINED: Final = "A person has declined this call."


class Refusal(str):
    """The answer "no". It is false, since graphs commonly act `if interrupt("Approve?")`."""

    __slots__ = ()

    def __bool__(self) -> bool:
        return False


add_class(Refusal, content=str.__str__, instance=Refusal)


@frozen
class Interview:
    """Asks the questions of one interrupt, as steps inside *unit*."""

    journal: Journal
    unit: Scope

    async def answer(self, interrupt: Interrupt) -> Any:
        schema = interrupt.response_schema if isinstance(interrupt.response_schema, dict) else {}
        match interrupt.value:
            case {"action_requests": [*actions], "review_configs": [*reviews]}:
                allowed = {it["action_name"]: it["allowed_decisions"] for it in reviews}
                return {
                    "decisions": [await self._decide(it, allowed[it["name"]]) for it in actions]
                }
            case {"type": "tool_approval", "name": _, "args": _} as action:
                return await self._decide(action, _decisions_in(schema))
        if schema.get("type") == "boolean":
            return await self._confirm(_text(interrupt.value))
        return await self._in_words(_text(interrupt.value), schema)

    async def _confirm(self, text: str) -> bool:
        return await self.journal.confirm(self.unit, _cut(text, _QUESTION_CHARACTERS_MAX))

    async def _ask(self, text: str) -> str:
        return await self.journal.ask(self.unit, _cut(text, _QUESTION_CHARACTERS_MAX))

    async def _decide(self, action: Any, allowed: list[str]) -> dict[str, str]:
        """Return a decision for `HumanInTheLoopMiddleware`."""
        arguments = _shortened(action["args"])
        call = f"{action['name']} with {_json(arguments)}"
        # The middleware's own description only repeats the call.
        description = action.get("description", "")
        is_default = description.endswith(f"Tool: {action['name']}\nArgs: {action['args']}")
        preface = f"{description}\n" if description and not is_default else ""
        if "approve" not in allowed and "respond" in allowed:
            reply = await self._ask(f"{preface}Answer the call of {call}")
            return {"type": "respond", "message": reply}
        if "approve" in allowed:
            if await self._confirm(f"{preface}Call {call}?"):
                return {"type": "approve"}
            if "reject" in allowed:
                return {"type": "reject"}
            if "respond" in allowed:
                return {"type": "respond", "message": _DECLINED}
        raise Fail(
            f"the call of {action['name']} is not approved, and its allowed_decisions are only "
            f"{', '.join(allowed)}; allow approve and reject"
        )

    async def _in_words(self, text: str, schema: dict[str, Any]) -> Any:
        is_json_wanted = bool(schema) and schema.get("type") != "string"
        if is_json_wanted:
            text = f"{text}\nAnswer in JSON of this schema: {_json(schema)}"
        answer = await self._ask(text)
        if is_json_wanted or (not schema and answer.lstrip().startswith(("{", "["))):
            with suppress(ValueError):
                return json.loads(answer)
        return Refusal(answer) if answer.strip(" \n.!").lower() in _REFUSALS else answer


@contextmanager
def ignoring_invalid_answer() -> Iterator[None]:
    """An interrupt whose answer does not fit its schema stays open, and so is asked again."""
    try:
        yield
    except ValueError as error:
        if not is_invalid_resume(error):
            raise


def _decisions_in(schema: dict[str, Any]) -> list[str]:
    """Return the decisions that the schema of a single call's approval allows."""
    if "discriminator" in schema:
        return list(schema["discriminator"]["mapping"])
    return [schema["properties"]["type"]["const"]]


def _shortened(arguments: dict[str, object]) -> dict[str, object]:
    """Cut the long arguments, which share the room that three of them may take."""
    long_count = sum(len(_text(it)) > _SHORT_CHARACTERS_MAX for it in arguments.values())
    share = 3 * _ARGUMENT_CHARACTERS_MAX // max(3, long_count)
    characters_max = max(share, _SHORT_CHARACTERS_MAX)
    shortened = {}
    for name, value in arguments.items():
        text = _text(value)
        shortened[name] = value if len(text) <= characters_max else _cut(text, characters_max)
    return shortened


def _cut(text: str, characters_max: int) -> str:
    omitted = len(text) - characters_max
    return text if omitted <= 0 else f"{text[:characters_max]}… ({omitted:,} characters not shown)"


def _text(value: object) -> str:
    return value if isinstance(value, str) and value.strip() else _json(value)


def _json(value: object) -> str:
    return json.dumps(value, ensure_ascii=False, default=str)
