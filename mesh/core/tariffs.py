"""What decides the price of a model request. Requests with the same tariff can be added up."""

from __future__ import annotations

import shlex
from typing import Final, NamedTuple

#: The lengths of a prompt, in tokens, above which some provider charges more for a whole request.
_LONG_PROMPTS: Final = (32_000, 100_000, 128_000, 200_000, 256_000, 272_000, 512_000, 524_288)


class Tariff(NamedTuple):
    """A model, the length that the prompt exceeds, and whether the provider's fast mode served."""

    model: str
    prompt_over: int = 0
    is_fast: bool = False

    @classmethod
    def of(cls, model: str, prompt_tokens: float, *, is_fast: bool = False) -> Tariff:
        over = max((length for length in _LONG_PROMPTS if prompt_tokens > length), default=0)
        return cls(model, over, is_fast)


def zero_cost_warning(model: str) -> str:
    return (
        f"tokens of {model or 'a model'} were reported at a cost of 0, so a hard budget estimates "
        "their cost; if they are free: git config --add mesh.freeModel "
        f"{shlex.quote(model or 'NAME')}"
    )
