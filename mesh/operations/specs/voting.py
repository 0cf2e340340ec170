"""Operation specs for voters and consistency levels."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import DENIED, Argument, Family, Operation

_WHO: Final = Argument("who", required=True, place="NODE", help="The node's name or id prefix.")
_UNDER: Final = Argument(
    "under",
    value="ITEM",
    help="The subtree whose voters or consistency levels to set or list. Default: the whole tree.",
    is_limit=True,
)
_OTHERS: Final = Argument(
    "others",
    "texts",
    default=(),
    place="NODE…",
    help="More nodes to add to or remove from the voters, by name or id prefix.",
)
_ANSWER: Final = (
    "`under, voters, term, can_decide, stuck, stuck_count`; `voters` is a list of `node_id, name, "
    "heard, leads, abstains`; `stuck` lists the first exclusive tasks that wait for absent nodes: "
    "`id, short, title, cause, waits_for`"
)
_STAY: Final = (
    f"{_ANSWER}; `stay`: the number of open tasks that remain with their previous voters, because "
    "they are claimed or too few of those voters are reachable; `fields`: the levels that remain "
    "with them, a list of `field, level`"
)
_LEVELS: Final = "a list of `field, level, under, decided_by, can_decide, as_named`"

FAMILY: Final = Family(
    "voting",
    "Voting",
    (
        Operation(
            "voters_add",
            "mesh.features.voting.voters:add",
            (_WHO, _OTHERS, _UNDER),
            effect="write",
            race="voters",
            help="Add nodes to the voters, whose majority decides who may claim an exclusive task.",
            text="Three voters tolerate one absence, and five tolerate two. Unclaimed open tasks "
            "move to the new voters if a majority of their current voters is reachable. Repeat "
            "the command to move those that could not.",
            answer=_STAY,
            needs="ADMIN",
            errors=(
                (3, "no such node"),
                (5, "too many voters, or the node cannot vote"),
                DENIED,
            ),
        ),
        Operation(
            "voters_remove",
            "mesh.features.voting.voters:remove",
            (_WHO, _OTHERS, _UNDER),
            effect="write",
            race="voters",
            help=(
                "Remove nodes from the voters, whose majority decides who may claim an exclusive "
                "task."
            ),
            text="Open tasks move as with `add`. Add the replacement first.",
            answer=_STAY,
            needs="ADMIN",
            errors=((3, "the node is not a voter there"), DENIED),
        ),
        Operation(
            "voters_list",
            "mesh.features.voting.voters:voters",
            (_UNDER,),
            effect="read",
            help=(
                "List the voters, whether a majority is reachable, and the tasks that wait for a "
                "vote."
            ),
            answer=_ANSWER,
        ),
        Operation(
            "voters_recover",
            "mesh.features.voting.recovery:recover",
            (
                Argument(
                    "node",
                    required=True,
                    place="TASK",
                    is_multiple=True,
                    help=(
                        "The exclusive task that no one can claim, because the node that has it, "
                        "or most of its voters, are permanently gone."
                    ),
                ),
            ),
            effect="write",
            race="voters",
            help=(
                "Make an exclusive task claimable again after the node that claimed it, or most "
                "of its voters, are permanently gone."
            ),
            text=(
                "The task may then run twice. An absent node's claim is released. If the voters "
                "have no majority, or granted the task to a node that vanished before claiming, "
                "the task is cancelled and a successor inherits its fields, subtasks and "
                "dependants. If the subtree's voters have no majority, the absent ones are "
                "removed."
            ),
            answer="`task, action, successor, removed_voters, warning`; `action` is `released` or "
            "`replaced`",
            needs="ADMIN",
            errors=((5, "the task is not exclusive, or not stuck"), (6, "ADMIN is missing")),
        ),
        Operation(
            "levels_set",
            "mesh.features.voting.levels:levels_set",
            (
                Argument(
                    "field",
                    required=True,
                    place="FIELD",
                    help=(
                        "The field: KIND.FIELD for one kind, such as task.title, or FIELD for all "
                        "kinds."
                    ),
                ),
                Argument(
                    "level",
                    required=True,
                    place="LEVEL",
                    choices=("local", "eventual", "consensus", "auto"),
                    help="How writes to the field are coordinated between nodes.",
                ),
                _UNDER,
            ),
            effect="write",
            race="whole_definition",
            help="Set a field's consistency level: how nodes coordinate writes to it.",
            text="`eventual` is the default. With `consensus`, voters decide, and one of two "
            "concurrent writes fails with a conflict. `local` writes are visible here at once and "
            "elsewhere after a few seconds. `auto` uses the voters while concurrent writes are "
            "frequent.",
            answer=_LEVELS,
            needs="ADMIN",
            errors=((5, "no voters are configured"), DENIED),
        ),
        Operation(
            "levels_list",
            "mesh.features.voting.levels:levels_list",
            (_UNDER,),
            effect="read",
            help=(
                "List the fields with a non-default consistency level, and the nodes "
                "whose majority must approve writes to them."
            ),
            answer=_LEVELS,
        ),
    ),
    groups=(
        ("voters", "Manage the nodes that vote on claims of exclusive tasks."),
        ("levels", "Show or set the consistency level of fields."),
    ),
)
