"""
Text on its way to a forge or from one.

A forge acts on text: it notifies `@name`, closes the issue in `fixes #1`, and obeys `[skip ci]`.
Code blocks hide these in a description, but not once a squash has made it a commit message. So
each is also broken by a character of no width.
"""

from __future__ import annotations

import re
import textwrap
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from mesh.core.checks import OldCheck, OldTests
from mesh.core.report_texts import counted
from mesh.worker.git.branches.task_branch import one_line
from mesh.worker.inert_text import BREAK, REFERENCE, inert
from mesh.worker.shell import mask

if TYPE_CHECKING:
    from mesh.features.landing.pull_request_steps import PullRequestBrief

#: A description, which GitHub limits to 65,536 characters, and each quoted text in it.
DESCRIPTION_CHARACTERS_MAX: Final = 65_000
QUOTE_CHARACTERS_MAX: Final = 10_000
#: One part of feedback, which is what a prompt takes of a reason or a comment; and the parts.
PART_CHARACTERS_MAX: Final = 3_800
PARTS_MAX: Final = 4
_COLUMNS: Final = 100
_CLOSING: Final = re.compile(
    rf"\b(?:close[sd]?|fix(?:e[sd])?|resolve[sd]?|reopen(?:s|ed)?)\b[:\s]*\S{{0,300}}?{REFERENCE}",
    re.IGNORECASE,
)
_TAG_CHARACTERS: Final = re.compile(r"[\U000e0000-\U000e007f]")
_COMMENT: Final = re.compile(r"<!--.*?(?:-->|\Z)", re.DOTALL)
#: What decides in CommonMark whether `<!--` starts a comment. Where in doubt, it does.
_MARKUP: Final = re.compile(
    r"""
    (?P<code>
        ^(?P<indent>[ ]*) (?P<fence>`{3,}+(?![^\n]*`)|~{3,}+) [^\n]*
        (?: \n(?![ ]*(?P=fence)[`~]*[ ]*$) (?:(?P=indent)[^\n]*|[ ]*$) )*+
        (?: \n[ ]*(?P=fence)[`~]*[ ]*$ )?
      | \\[`<\\]
      | (?P<ticks>`++) (?:[^\n]*?[^`\n](?P=ticks)(?!`))?
    )
    | ^[ >*+\-\d.)]*+ (?:
        <!--.*?(?:-->|\Z)
      | </?[a-zA-Z][\w-]*+[\s/>] (?: <!--.*?(?:-->|\Z) | (?!\n[ ]*\n). )*+
    )
    | <!--(?:(?!\n[ ]*\n).)*?-->
    """,
    re.DOTALL | re.MULTILINE | re.VERBOSE,
)
_LOG_NOISE: Final = re.compile(r"(?m)^\ufeff?\d{4}-\d\d-\d\dT[\d:.]+Z ?|\x1b\[[0-9;]*[A-Za-z]")


def without_closing(message: str) -> str:
    """Return a commit message that closes no issue."""
    return _CLOSING.sub(rf"\g<0>{BREAK}", message)


def visible(markdown: str) -> str:
    """Return *markdown* without the comments and tag characters that its readers do not see."""
    shown = _MARKUP.sub(lambda found: found["code"] or _COMMENT.sub("", found[0]), markdown)
    return _TAG_CHARACTERS.sub("", shown)


def block(text: str) -> str:
    """Return *text* as a code block that it cannot end."""
    text = inert(text.strip())
    if len(text) > QUOTE_CHARACTERS_MAX:
        text = f"{text[:QUOTE_CHARACTERS_MAX]}…"
    fence = "`" * max(3, 1 + max(map(len, re.findall("`+", text)), default=0))
    lines = (
        textwrap.fill(line, _COLUMNS, break_long_words=False, break_on_hyphens=False)
        for line in text.splitlines()
    )
    return "\n".join((f"{fence}text", *lines, fence))


def title(text: str, short: str) -> str:
    return inert(one_line(text))[:250] or f"Task {short}"


def on_old_tests(found: OldTests | None) -> list[str]:
    """Return the remarks on a delivery's changes to existing tests."""
    if found is None or not found["files"]:
        return []
    if found["outcome"] == "failed":
        reason = found["reason"]
        return [
            "**Checked with changed tests.** The check fails with these files as they were:",
            block("\n".join(found["files"])),
            f"Its reviewer's reason:\n\n{block(reason)}"
            if reason
            else "No reviewer has seen that.",
        ]
    remarks = []
    if found["outcome"] == "passed":
        remarks.append("It also passes with the tests as they were.")
    if found["removed"]:
        remarks += ["**This removes test files:**", block("\n".join(found["removed"]))]
    return remarks


def on_old_check(found: OldCheck | None) -> list[str]:
    """Return the remarks on a delivery that fails the check as it was defined before."""
    if found is None or found["outcome"] != "failed":
        return []
    heading = "**Checked with a changed check.**"
    if found["probe"]:
        return [f"{heading} It no longer fails if this file is empty:", block(found["probe"])]
    return [f"{heading} The check fails with those files as they were."]


def sections(brief: PullRequestBrief, check: str | None, remarks: list[str]) -> dict[str, str]:
    """Return what to say of a delivery that has passed *check*, by heading."""
    usage = brief["usage"]
    cost = [counted(usage["runs"], "run"), f"{usage['seconds']:,.0f} s"]
    cost += [f"{usage['tokens']:,} tokens"] if usage["tokens"] else []
    if "estimated_cost_usd" in usage:
        cost.append(f"an estimated ${usage['estimated_cost_usd']:.2f}")
    elif usage["cost_usd"] is not None:
        amount = f"${usage['cost_usd']:.2f}"
        cost.append(f"at least {amount}" if usage["unpriced_runs"] else amount)
    checked = "None was run."
    if check is not None:
        checked = f"Passed on the merge with the target:\n\n{block(check)}"
    return {
        "Task": brief["description"] and block(brief["description"]),
        "Acceptance criteria": brief["acceptance"] and block(brief["acceptance"]),
        "The agent's summary": brief["summary"] and block(brief["summary"]),
        "Local check": "\n\n".join((checked, *remarks)),
        "Cost": f"{', '.join(cost)}, not counting reviews",
    }


def place(target: str, below: list[int]) -> str:
    """Return where a pull request stands, given the numbers of those *below* it."""
    if not below:
        return ""
    return (
        f"This was opened as number {len(below) + 1} of a stack: `{target}` ← "
        f"{' ← '.join(f'#{number}' for number in below)} ← this one. It shows only its own change, "
        f"and moves to `{target}` when those below have merged."
    )


def description(
    short: str, brief: PullRequestBrief, sections: dict[str, str], *, closes: bool = True
) -> str:
    """Gitea closes an issue on a merge into any branch, which *closes* must therefore rule out."""
    issue = brief["issue"]
    parts = [
        f"{'Closes' if closes else 'For'} #{issue['number']}." if issue else "",
        *_missing("", sections),
        f"An agent did this as task `{short}`. Requested changes and failed CI go back to it.",
    ]
    return "\n\n".join(filter(None, parts))


def addition(description: str, head: str, sections: dict[str, str]) -> str:
    """Return what to append to *description* for a later delivery; nothing if it is all there."""
    missing = _missing(description, sections)
    return "\n\n".join(("", f"## Update to {head[:12]}", *missing)) if missing else ""


def _missing(description: str, sections: dict[str, str]) -> list[str]:
    return [f"### {name}\n\n{it}" for name, it in sections.items() if it and it not in description]


def log_end(log: str, characters: int) -> str:
    """Return the end of a job's log, without times, colours and what follows its last error."""
    log = mask(_LOG_NOISE.sub("", log))
    # On GitHub, the steps that clean up print more than the room that there is.
    if (error := log.rfind("##[error]")) >= 0:
        log = log[:error] + log[error:].partition("\n")[0]
    return log.strip()[-characters:]


def parts(items: Iterable[str], url: str) -> list[str]:
    """Pack feedback into at most `PARTS_MAX` parts, and say where the rest is."""
    packed: list[str] = []
    for item in map(mask, items):
        for at in range(0, len(item), PART_CHARACTERS_MAX):
            piece = item[at : at + PART_CHARACTERS_MAX]
            if packed and len(packed[-1]) + len(piece) < PART_CHARACTERS_MAX:
                packed[-1] += f"\n{piece}"
            else:
                packed.append(piece)
    if len(packed) > PARTS_MAX:
        packed[PARTS_MAX - 1 :] = [f"{packed[PARTS_MAX - 1]}\n(There is more at {url[:150]})"]
    if len(packed) > 1:
        packed[0] += "\n(This continues in the task's latest comments.)"
    return packed
