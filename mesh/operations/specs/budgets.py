"""Operation specs: budgets and usage."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: Limits that keep every sum within a 64-bit integer.
COUNT_MAX: Final = 10**13
USD_MAX: Final = 10**7
SECONDS_MAX: Final = 10**9

_ITEM: Final = Argument(
    "node",
    required=True,
    place="ITEM",
    help=("The project, swarm or task that the budget covers, with everything below it."),
)
_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_BUDGET: Final = (
    "`of, period_s, limits, used, unpriced_runs, percent, state`; `limits` and `used` have "
    "`runs, tokens, cost_usd`, and `state` is `ok`, `warning` or `exhausted`"
)


def _count(name: str, help_: str) -> Argument:
    return Argument(name, "int", least=0, most=COUNT_MAX, value="N", help=help_)


def _cost(help_: str) -> Argument:
    return Argument("cost", "number", least=0, most=USD_MAX, value="USD", help=help_)


def _label(name: str, value: str, help_: str) -> Argument:
    return Argument(name, bytes_max=256, value=value, help=help_)


_SET: Final = Operation(
    "budget_set",
    "mesh.features.policy.budgets:set_",
    (
        _ITEM,
        _cost("Limit the total spending that agents report, in US dollars."),
        _count("tokens", "Limit the sum of the language model's input, cached and output tokens."),
        _count("runs", "Limit the number of attempts at tasks."),
        Argument(
            "per",
            default="day",
            value="PERIOD",
            help=(
                "The rolling period that the limits apply to: hour, day, week, month, a "
                "duration such as 8h, or total."
            ),
        ),
    ),
    effect="write",
    help=("Limit the money, model tokens or attempts that a subtree's tasks may use."),
    text="This replaces the item's budget. At 80 % of a limit, nodes raise an alert. At 100 %, "
    "no new claim is accepted, and running attempts finish. Nodes that are cut off from each "
    "other may each spend the remainder.",
    answer=_BUDGET,
    needs="PLAN",
    errors=(_MISSING, _DENIED),
)

_SHOW: Final = Operation(
    "budget_show",
    "mesh.features.policy.budgets:show",
    (_ITEM._replace(required=False, help="Show only the budgets that apply to this item."),),
    effect="read",
    help="Show budgets and how much of them is used.",
    answer=f"a list of {_BUDGET}",
    errors=(_MISSING,),
    may="read",
    subtree=("node",),
)

_REMOVE: Final = Operation(
    "budget_remove",
    "mesh.features.policy.budgets:remove",
    (_ITEM,),
    effect="write",
    help="Remove the budget of a subtree.",
    answer="`id, short, title`",
    needs="PLAN",
    errors=(_MISSING, (5, "it has no budget"), _DENIED),
)

_RECORD: Final = Operation(
    "usage_record",
    "mesh.features.policy.budgets:record_usage",
    (
        _ITEM._replace(place="TASK", help="The task's id, id prefix or path."),
        _count(
            "input_tokens",
            ("The number of model input tokens that were not read from the prompt cache."),
        ),
        _count(
            "cached_tokens",
            "The number of model input tokens that were read from the prompt cache.",
        ),
        _count("output_tokens", "The number of model output tokens, including reasoning."),
        _cost("The cost in US dollars."),
        Argument(
            "seconds", "number", least=0, most=SECONDS_MAX, help="How long the attempt has run."
        ),
        _label("agent", "NAME", "The program that did the work, such as a coding agent."),
        _label("agent_session", "ID", "The session id that the coding agent reported."),
        _label("model", "NAME", "The language model that was used."),
        Argument(
            "no_verdict",
            "flag",
            default=False,
            help="Flag the attempt: its agent did not say whether the task is finished.",
        ),
        Argument("partial", "flag", default=False, help="Mark the totals as lower bounds."),
        _count("attempt", "The attempt's number. Default: your latest on this task."),
    ),
    effect="write",
    acts=True,
    help="Record the model tokens and money that an attempt at a task has used.",
    text=(
        "Pass the attempt's totals so far: the highest reported value of each is kept. `mesh work "
        "--agent` does this for you."
    ),
    answer="`id, short, title, attempt, usage`",
    needs="WRITE or APPROVE",
    errors=(_MISSING, (5, "the attempt did not run on this node"), _DENIED),
    may="work",
    subtree=("node",),
)

_CORRECT: Final = Operation(
    "usage_correct",
    "mesh.features.policy.budgets:correct_usage",
    (
        *(
            argument
            for argument in _RECORD.arguments
            if argument.name in {"node", "input_tokens", "cached_tokens", "output_tokens", "cost"}
        ),
        _count("run", "The run's number in `mesh show`. Needed if there are several."),
    ),
    effect="write",
    help="Correct the cost or tokens that were recorded for a run.",
    text="The values replace what the agent has reported, in budgets and reports. Example: `mesh "
    "usage correct 4ozx --cost 0.42`.",
    answer=_RECORD.answer,
    needs="PLAN",
    errors=(_MISSING, (5, "the task has no such run"), _DENIED),
)

FAMILY: Final = Family(
    "budgets",
    "Cost and budgets",
    (_SET, _SHOW, _REMOVE, _RECORD, _CORRECT),
    groups=(
        ("budget", "Limit what a subtree may spend."),
        ("usage", "Record the model tokens and money that tasks use."),
    ),
)
