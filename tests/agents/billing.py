"""A scripted model that keeps its own bill, from list prices and without the product's code."""

from __future__ import annotations

import json
import re

from tests.agents.model import Model, Tokens

#: US dollars for a million tokens, in the order of `Tokens`, as listed in December 2026.
PRICES = {
    "claude-haiku-4-5": (1, 5, 0.1, 1.25),
    "claude-sonnet-4-6": (3, 15, 0.3, 3.75),
    "claude-opus-5": (4, 20, 0.2, 5),
    "gemini-3.1-pro-preview": (2, 12, 0.2, 2),
    "gemini-2.5-flash": (0.3, 2.5, 0.03, 0.3),
    "gpt-6.3-astra": (8, 40, 0.4, 10),
    "gpt-5.6-terra": (2, 12, 0.2, 2.5),
}
#: For each agent, its own model and that of its subagents.
MODELS = {
    "claude": ("claude-haiku-4-5", "claude-opus-5"),
    "codex": ("gpt-6.3-astra", "gpt-5.6-terra"),
    "gemini": ("gemini-3.1-pro-preview", "gemini-2.5-flash"),
    "opencode": ("claude-sonnet-4-6", "claude-haiku-4-5"),
}


def model_of(body: str, path: str) -> str:
    return json.loads(body).get("model") or re.search(r"models/(.+):", path)[1]


def has_tools(body: str) -> bool:
    return '"tools":[{' in body.replace(" ", "")


def price(model: str, tokens: Tokens, *, is_cached_for_an_hour: bool = False) -> float:
    *rates, written = next(it for name, it in PRICES.items() if model.startswith(name))
    rates.append(2 * rates[0] if is_cached_for_an_hour else written)
    return sum(rate * count for rate, count in zip(rates, tokens, strict=True)) / 1e6


class Billing(Model):
    """Charges *step* for each request that offers tools, and a little for others."""

    def __init__(self, step: Tokens) -> None:
        super().__init__()
        self.step, self.bill = step, list[tuple[str, Tokens, float]]()

    def charge(self, body: str, path: str) -> Tokens:
        model, tokens = model_of(body, path), self.step if has_tools(body) else Tokens(500, 10)
        usd = price(model, tokens, is_cached_for_an_hour='"ttl":"1h"' in body)
        self.bill.append((model, tokens, usd))
        return tokens

    @property
    def usd(self) -> float:
        return sum(usd for _, _, usd in self.bill)
