"""The model and the bank. Each is a mock, unless the environment names a real one."""

import asyncio
import os
from collections.abc import AsyncIterator

import httpx
import openai

client = openai.AsyncOpenAI(max_retries=0) if "OPENAI_API_KEY" in os.environ else None
RULES = "You help a shop's customers. To request a refund of order 17, write: REFUND 17"


async def model(customer: str, messages: list[dict[str, str]]) -> AsyncIterator[str]:
    """Yield the tokens of a reply. A customer may have an API key of its own."""
    if client is None:
        for word in f"You have said: {messages[-1]['content']}".split():
            await asyncio.sleep(0.2)
            yield word.replace("refund", "REFUND") + " "
        return
    own = client.with_options(api_key=os.environ.get(f"OPENAI_API_KEY_{customer}"))
    async with await own.chat.completions.create(
        model=os.environ.get("OPENAI_MODEL", "gpt-4o-mini"),
        messages=[{"role": "system", "content": RULES}, *messages],
        max_completion_tokens=500,
        stream=True,
    ) as chunks:
        async for chunk in chunks:
            if chunk.choices and chunk.choices[0].delta.content:
                yield chunk.choices[0].delta.content


def bank(customer: str, order: int) -> str:
    """Refund an order, and return the receipt. The bank has no idempotency keys."""
    if "BANK_URL" not in os.environ:
        print(f"The mock bank has refunded order {order} of {customer}")
        return "mock receipt"
    payment = {"customer": customer, "order": order}
    return httpx.post(os.environ["BANK_URL"], json=payment, timeout=30).raise_for_status().text
