"""
What a person reads about a `once` step.

A question begins with what the person must do, since lists and notices show only its beginning.
"""

from __future__ import annotations

import inspect
import json
import re
from collections.abc import Callable, Mapping
from typing import Any, Final
from uuid import UUID

from mesh.api.sdk.errors import Halted, Stopped
from mesh.api.sdk.values import json_text
from mesh.core.errors import UsageError

#: The characters of one argument, and of a whole call, an error or a result. Guesses.
_ARGUMENT_CHARACTERS_MAX: Final = 200
_CHARACTERS_MAX: Final = 600
#: Narrower than the rule for environment variables, since a person needs an argument such as `key`
#: or `ticket` to look the call up.
_SECRET_NAME: Final = re.compile(
    r"api_?key|authorization|credential|passphrase|passw(?:or)?d|secret|token(?!s)", re.IGNORECASE
)
_NAMING_FIELD: Final = re.compile(r"id|name|owner|(?:[a-z]+_)*(?:account|customer|order|user)_id")
_RECEIVER: Final = "self="
_HIDDEN: Final = "***"
_Mask = Callable[[str], str]


def call_text(
    function: str, receiver: object, arguments: Mapping[str, Any], step: str, mask: _Mask
) -> str:
    """
    Return a call such as `pay(order="A-17", amount=30)`, without the secrets that are known.

    If an argument shows only its type, the *step*'s name follows, which says what to look up.
    """
    shown = [f"{name}={_argument_text(name, value, mask)}" for name, value in arguments.items()]
    name = f" as {step!r}" if any(it.endswith(">") for it in shown) else ""
    if _is_shown(receiver):
        shown.insert(0, _RECEIVER + _receiver_text(receiver, mask))
    return _shortened(f"{function}({', '.join(shown)})", _CHARACTERS_MAX) + name


def names_other_receiver(call: str, receiver: object, mask: _Mask) -> bool:
    """Whether the text of an earlier *call* shows another object than *receiver*."""
    arguments = call.partition("(")[2]
    if not (_is_shown(receiver) and arguments.startswith(_RECEIVER)):
        return False
    return not arguments.startswith(_RECEIVER + _receiver_text(receiver, mask))


def _is_shown(receiver: object) -> bool:
    return receiver is not None and not inspect.ismodule(receiver)


def _receiver_text(receiver: object, mask: _Mask) -> str:
    """Show only what names the object, which is often a client with an API key."""
    if isinstance(receiver, type):
        return receiver.__name__
    fields = getattr(receiver, "__dict__", None) or {
        name: getattr(receiver, name, None) for name in getattr(receiver, "__slots__", ())
    }
    shown = (
        f"{name}={_argument_text(name, value, mask)}"
        for name, value in fields.items()
        if _NAMING_FIELD.fullmatch(name) and isinstance(value, str | int | UUID)
    )
    return _shortened(f"{type(receiver).__name__}({', '.join(shown)})", _ARGUMENT_CHARACTERS_MAX)


def _argument_text(name: str, value: object, mask: _Mask) -> str:
    if _SECRET_NAME.search(name):
        return _HIDDEN
    try:
        text = json_text(value, name, is_lenient=True)
    except UsageError:
        # Show only the type, since the `repr` of a client may include its API key.
        return f"<{type(value).__name__}>"
    text = json.dumps(json.loads(text, object_hook=_without_secrets), ensure_ascii=False)
    return _shortened(mask(text), _ARGUMENT_CHARACTERS_MAX)


def _without_secrets(members: dict[str, Any]) -> dict[str, Any]:
    return {name: _HIDDEN if _SECRET_NAME.search(name) else it for name, it in members.items()}


def _shortened(text: str, characters_max: int) -> str:
    text = text.encode(errors="replace").decode()
    return text if len(text) <= characters_max else f"{text[: characters_max - 1]}…"


def error_text(error: BaseException, mask: _Mask) -> str:
    """Return what became of a call, as in `raised TimeoutError: no reply`."""
    if isinstance(error, Stopped | Halted) or not isinstance(error, Exception):
        return "was interrupted"
    try:
        message = mask(str(error))
    except Exception:  # noqa: BLE001 - the error must be recorded all the same
        message = ""
    return _shortened(f"raised {type(error).__name__}: {message}".strip(": "), _CHARACTERS_MAX)


def _earlier_call(begun: Mapping[str, Any]) -> str:
    if not begun["by"]:
        return "A machine whose entries are revoked may have called it"
    text = f"Machine {begun['by']} called {begun['call']} at {begun['at']}"
    if "counterpart" in begun:
        text += f" in task {begun['counterpart'][:8]}, which another start made for the same work"
    return text


def about_unknown_outcome(name: str, begun: Mapping[str, Any]) -> str:
    if begun["error"]:
        seen = f"The call {begun['error'].rstrip('.')}."
    else:
        seen = "The call has reported nothing, and may still be running there."
    return (
        f"Run step {name!r:.200} again? Its outcome is unknown. Look it up in the system that it "
        "acts on, and answer `repeat` only if it has not taken effect and no longer can. "
        f"{_earlier_call(begun)}. {seen}"
    )


def about_repeat(name: str, begun: Mapping[str, Any], call: str, difference: str | None) -> str:
    result = _shortened(begun["result"], _CHARACTERS_MAX) or "a result that was not kept"
    wanted = "the same arguments" if difference is None else f"{difference}: {call}"
    return (
        f"Run step {name!r:.200} a second time? It has taken effect. The answer `repeat` causes "
        "the effect twice; after a no, the task goes on with the first result. "
        f"{_earlier_call(begun)}, and got {result}. "
        f"The task has come to this step again, with {wanted}."
    )


def about_path(name: str, call: str, unreached: Mapping[str, Any]) -> str:
    outcome = "has taken effect" if unreached["has_result"] else "has an unknown outcome"
    return (
        f"Run step {name!r:.200}, although another may have taken its place? An earlier run called "
        f"{unreached['call']}, which {outcome}, and which this run has not come to. The answer "
        f"`repeat` calls {call} as well; after a no, the step fails."
    )


def about_result(name: str, begun: Mapping[str, Any], problem: str) -> str:
    text = (
        f"What is the result of step {name!r:.200}? Look it up in the system that it acts on, and "
        f"answer with what its function would have returned, as JSON or text. "
        f"{_earlier_call(begun)}."
    )
    if problem:
        text += f" The last answer was refused: {_shortened(problem, _CHARACTERS_MAX)}"
    return text
