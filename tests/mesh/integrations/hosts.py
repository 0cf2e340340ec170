"""Changes to the replies of the scripted model, with what they add to its bill."""

from tests.mesh.api.sdk.provider import CLAUDE

ADVISOR = "claude-opus-4-5"


def change_replies(model, change, extra_usd=0.0):
    """Let *change* edit the events and the whole of each reply, which then costs more."""
    answer = model.answer

    def changed(path, request):
        status, events, whole = answer(path, request)
        if status == 200:
            change(events, whole)
            model.bill.usd += extra_usd
        return status, events, whole

    model.answer = changed


def add_iteration(kind, model, then="message"):
    def change(events, whole):
        further = {"type": kind, "model": model, "input_tokens": 50_000, "output_tokens": 6_000}
        further |= {"cache_creation_input_tokens": 0, "cache_read_input_tokens": 0}
        last = {**whole["usage"], "type": then, "model": CLAUDE}
        whole["usage"]["iterations"] = events[-2]["usage"]["iterations"] = [further, last]

    return change


#: The list price of that iteration with the advisor's model.
ITERATION_USD = (50_000 * 5 + 6_000 * 25) / 1e6
