"""Responses in the clients' own classes, and the price table's figure for them."""

from genai_prices import Usage, calc_price

CLAUDE = "claude-haiku-4-5"


def price(model, provider, context=None, **units):
    return float(
        calc_price(Usage(**units), model, provider_id=provider, price_context=context).total_price
    )


def gemini(model, counts, **more):
    from google.genai.types import GenerateContentResponse

    body = {"modelVersion": model, "usageMetadata": counts, **more}
    return GenerateContentResponse.model_validate(body)


def chat(model, usage, **more):
    from openai.types.chat import ChatCompletion

    return ChatCompletion.construct(model=model, usage=usage, choices=[], **more)


def openai_response(*output):
    from openai.types.responses import Response

    usage = {"input_tokens": 900, "input_tokens_details": {"cached_tokens": 0}, "output_tokens": 50}
    return Response.construct(model="gpt-5", usage=usage, output=[{"type": it} for it in output])


def claude(model=CLAUDE, **usage):
    from anthropic.types.beta import BetaMessage

    return BetaMessage.construct(model=model, usage={"output_tokens": 500, **usage}, content=[])
