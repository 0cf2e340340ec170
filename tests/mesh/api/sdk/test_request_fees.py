"""A host's fee for each request counts beside the tokens."""

import pytest
from genai_prices import Usage, calc_price

pytestmark = [pytest.mark.integration, pytest.mark.full]
RESPONSE = {"model": "sonar", "usage": {"prompt_tokens": 2_000, "completion_tokens": 500}}
WAYS = {
    "response": lambda task: task.spend(RESPONSE, provider="perplexity"),
    "counts": lambda task: task.spend(
        model="perplexity/sonar", input_tokens=2_000, output_tokens=500
    ),
}


def spent_usd(m, jobs, handler):
    task = m.create("A call", under=jobs, retries=0)
    m.serve(handler, under=jobs, until_empty=True)
    usage = m.show(task)["usage"]
    return usage.get("estimated_cost_usd") or usage["cost_usd"]


@pytest.mark.parametrize("way", WAYS)
def test_each_request_pays_the_fee(m, jobs, way):
    usage = Usage(input_tokens=2_000, output_tokens=500)
    billed = float(calc_price(usage, "sonar", provider_id="perplexity").total_price)
    recorded = spent_usd(m, jobs, lambda task: [WAYS[way](task) for _ in range(3)])
    assert recorded == pytest.approx(3 * billed, rel=0.002)


def test_a_given_cost_has_the_fee_already(m, jobs):
    recorded = spent_usd(m, jobs, lambda task: task.spend(0.5, model="perplexity/sonar"))
    assert recorded == 0.5
