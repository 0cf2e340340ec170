"""Operation specs: questions to people, and the brief of a task."""

from __future__ import annotations

from typing import Final

from mesh.operations.spec import Argument, Family, Operation

#: A question or an answer is part of the next attempt's prompt.
QUESTION_BYTES_MAX: Final = 16 * 1024

_TASK: Final = Argument(
    "node", required=True, place="TASK", help="The task's id, id prefix or path."
)
_TEXT: Final = Argument(
    "text", required=True, place="TEXT", joins_words=True, bytes_max=QUESTION_BYTES_MAX
)
_MISSING: Final = (3, "no such item")
_DENIED: Final = (6, "permission denied")
_RESULT: Final = "the task with `questions`, a list of `text, by, at, attempt, answer`"

FAMILY: Final = Family(
    "questions",
    "Asking people",
    (
        Operation(
            "ask",
            "mesh.features.automation.questions:ask",
            (_TASK, _TEXT._replace(help="The question.")),
            effect="write",
            acts=True,
            help="Ask a person a question, and suspend the task until it is answered.",
            text="Your claim is released without using an attempt. The question goes to every "
            "person's inbox, to this node's alert channels and along the escalation path.",
            answer=_RESULT,
            needs="WRITE and COMMENT",
            errors=(_MISSING, (4, "another agent holds it"), (5, "it has ended"), _DENIED),
            may="work",
            subtree=("node",),
        ),
        Operation(
            "answer",
            "mesh.features.automation.questions:answer",
            (_TASK, _TEXT._replace(help="The answer.")),
            effect="write",
            acts=True,
            help="Answer a task's question and make the task ready.",
            text="The next attempt receives the question and the answer.",
            answer=_RESULT,
            needs="WRITE and COMMENT",
            errors=(_MISSING, (5, "it has no open question"), _DENIED),
            may="work",
            subtree=("node",),
        ),
        Operation(
            "questions",
            "mesh.features.automation.questions:questions",
            (
                Argument(
                    "under", value="ITEM", help="List only the questions of tasks below this item."
                ),
            ),
            effect="read",
            help="List the questions that wait for an answer.",
            answer="a list of `task, text, by, at`",
            errors=(_MISSING,),
            may="read",
            subtree=("under",),
        ),
        Operation(
            "brief",
            "mesh.features.coding_agents.brief:brief",
            (_TASK,),
            effect="read",
            is_command=False,
            help=(
                "Return the background information about a task that is added to a coding "
                "agent's prompt."
            ),
            answer="`attempts`, `failure`, `questions` and `escalations` as `show` has them; "
            "`parents`, a list of `id, short, title, kind, description`; `prerequisites`, a list "
            "of `id, short, title, status, result, branch`",
            errors=(_MISSING,),
            may="read",
            subtree=("node",),
        ),
    ),
)
