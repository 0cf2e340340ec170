"""
Verdicts: finding the word with which an agent concludes its answer, however it is formatted.

Models decorate a verdict with Markdown, a label or an emoji, and vary its punctuation. The same
words also occur in quoted test output and in lists of steps. In doubt there is no verdict, so that
the agent is asked, and a doubtful one is never read as a success.

`APPROVE` and `MET` pass another's work, and their authors quote that work. So they count only as
the author's own unqualified statement, in an answer that nowhere says otherwise.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import Final

from attrs import frozen

#: A fenced block; `code` is its content.
CODE_BLOCK: Final = re.compile(
    r"^[ \t]{0,8}(```|~~~)[^\n]*\n(?P<code>.*?)^[ \t]{0,8}\1", re.MULTILINE | re.DOTALL
)
REVIEW_WORDS: Final = ("APPROVE", "REJECT")
JUDGE_WORDS: Final = ("MET", "NOT MET")
_SPELLINGS: Final = {"APPROVE": "APPROVED?", "REJECT": "REJECT(?:ED)?"} | dict.fromkeys(
    ("NOT MET", "UNMET"), "(?:NOT[ _-]|UN)MET"
)
#: Emphasis, brackets, heading marks, emoji and spaces.
_DECORATION: Final = r"(?:[^\w\n]|_){0,12}?"
_CLOSING: Final = r"[*_`\])]{0,4}"
_LABEL: Final = rf"(?i:(?:final )?(?:verdict|status|result|outcome|decision)){_CLOSING}:"
#: A colon, a dash, a full stop or the end of the line.
_SEPARATOR: Final = r"[ \t]{0,2}(?:[:\uff1a\u2013\u2014]|-{1,2}(?!\w)|[.!](?!\w)|(?=\r?$))"
#: A choice that was not taken, in a list of check boxes.
_UNTICKED: Final = re.compile(r"(?:\[ \]|☐).*")
#: A criterion that a judge has left open, as opposed to the unused half of a form.
_OPEN_CRITERION: Final = re.compile(
    r"^[ \t|*_]*(?:[-*+•]|\d{1,3}[.)])?[ \t*_`]*(?:\[[ \u00a0?~-]?\]|[☐❌✗✘])"
    r"(?![\W_]*(?i:(?:not[ _-]|un)met)\b)[ \t*_`|]+\S",
    re.MULTILINE,
)
_LISTED: Final = re.compile(r"[ \t]*(?:[-*+•] |\d+[.)] |>)")
_INDENTED: Final = re.compile(r" {4}| {0,3}\t")

_NOT: Final = r"(?:\b(?:not|never|cannot|unable|refuse|partly|partially)|n['\u2019]t)"
#: For each word that passes another's work, what denies it anywhere in an answer.
_DENIALS: Final = {
    "APPROVE": re.compile(
        rf"REJECT|(?i:{_NOT}[\W_]{{1,6}}(?:\w+ ){{0,3}}[*_]*approv|\b(?:dis|un)approv"
        r"|request(?:ing)?[ _]changes|changes[ _](?:requested|required)"
        r"|\b(?:I|must|to) reject (?:this|it|the change)|^[\W_]{0,12}reject(?:ed)?[*_]*[:.])",
        re.MULTILINE,
    ),
    "MET": re.compile(rf"(?i:{_NOT}[\W_]{{1,6}}(?:\w+ ){{0,2}}[*_]*me?et(?![^\W_])|\bunmet)"),
}
#: The value of a form's unused half.
_UNUSED: Final = (
    r"(?:no|nope|none|n/?a|false|null|nil|0|not applicable)[*_`\"']*[ \t\r]*(?:$|[^\w\s]|because)"
)
_IS_UNUSED: Final = re.compile(rf"[ \t*_`]{{0,8}}{_UNUSED}[^\w\n]*$", re.IGNORECASE | re.MULTILINE)
#: What follows a verdict and withdraws it: a denial, a condition, a blank or a placeholder.
_WITHDRAWAL: Final = re.compile(
    rf"[\W_]{{0,12}}?(?:{_UNUSED}|(?:and a summary|not|never|can ?not"
    r"|(?:ca|wo|do)n['\u2019]t|denied|declined|withheld|unknown|unsure|maybe|partial(?:ly)?|partly"
    r"|pending|conditional(?:ly)?|except|but|provided|unless|subject to|yes ?/ ?no"
    r"|(?:only )?(?:if|once|after|when))\b)"
    r"|[ \t*]{0,8}(?:[❌✗✘🚫👎?<☐]|\[ \]|___|[-\u2013\u2014…]+[ \t\r]*$)",
    re.IGNORECASE | re.MULTILINE,
)
#: What may precede one's own verdict on its line: whole sentences, emphasis, a tick and a label.
_OWN_OPENING: Final = re.compile(
    r"(?! {4}) {0,3}(?:[^\W\d](?:[^:\"`“«\u2018' ]| (?!')|')*[.!] |(?:[-*] )?\[[xX]\] |#{1,6} )?"
    rf"[*_ \[✅✔☑👍\ufe0f]{{0,8}}(?P<label>{_LABEL}[*_ \[✅✔☑👍\ufe0f]{{0,8}})?(?P<code>`?)"
)
#: The end of a line that introduces a quotation, unless it announces the verdict.
_LEAD_IN: Final = re.compile(
    r"(?::|\b(?:prints?|printed|says?|said|reads|shows|writes|wrote|outputs|returns|contains))"
    r"[*_]*\Z",
    re.IGNORECASE,
)
_ANNOUNCEMENT: Final = re.compile(
    r"(?:^|\. )[\W\d_]*(?:(?:my|final) ){0,2}(?:verdict|decision|conclusion)[\W_]*\Z", re.IGNORECASE
)
#: A line that ends with a colon and attributes what follows to someone, and so is no heading.
_ATTRIBUTION: Final = re.compile(
    r"\b(?:print(?:s|ed)|says?|said|reads|shows|writes|wrote|outputs|returns|contains|asks?"
    r"|quot\w+|example|author)\b",
    re.IGNORECASE,
)
#: Code and quotations that may span lines, as CommonMark ends them. `open` is one without an end.
_QUOTED: Final = re.compile(
    r"^[ \t]*(?:[-*+] |\d+[.)] )?(?P<fence>`{3,}+(?![^\n]*`)|~{3,}+)"
    r".*?(?:^[ \t]*(?P=fence)[`~]*[ \t\r]*$|(?P<open>\Z))"
    r"|<(?P<tag>pre|code|blockquote)\b.*?(?:</(?P=tag)>|\Z)|<!--.*?(?:-->|\Z)|\"\"\".*?(?:\"\"\"|\Z)"
    r"|(?<!\S)[\"“][^\"“”]*+[\"”](?!\w)|^ {0,3}>[^\n]*(?:\n[^\n]*\S[^\n]*)*",
    re.MULTILINE | re.DOTALL,
)


@frozen
class Verdict:
    """The concluding *word* of an answer, with the text after it and the text before its line."""

    word: str
    text: str
    before: str

    @property
    def summary(self) -> str:
        """The whole answer, with the conclusion first."""
        return f"{self.text}\n\n{self.before}".strip()


@frozen
class _Mention:
    word: str
    start: int
    end: int
    #: Where its line and the word itself start.
    line: int
    word_start: int
    #: Whether it is in a list item or a quotation, where it may be about a single step.
    is_listed: bool


def find_verdict(answer: str, words: Sequence[str]) -> Verdict | None:
    """
    Return the last verdict in *answer*; None if there is none, or if it contradicts itself.

    The first of *words* means success.
    """
    prose = _UNTICKED.sub(_hidden, CODE_BLOCK.sub(_hidden, answer))
    prose = prose.replace("[x]", "[*]").replace("[X]", "[*]").rstrip()
    mentions = list(_mentions(prose, words))
    if words[0] in _DENIALS:
        last = _judgement(answer, mentions, words[0])
    else:
        last = _report(answer, mentions, words[0])
    if last is None:
        return None
    return Verdict(last.word, answer[last.end :].strip(), answer[: last.start].strip())


def without_empty_heading(answer: str) -> str:
    """
    Take the colon from a heading, such as "Findings:", that a final `APPROVE:` follows.

    After a colon, a verdict reads as a quotation. A script cannot rephrase it when it is asked to.
    """
    before, word, rest = answer.rpartition("\nAPPROVE:")
    earlier, newline, heading = before.rstrip().rpartition("\n")
    if not word or re.search(r"\n\s*\n", rest) or _ATTRIBUTION.search(heading):
        return answer
    gap = before[len(before.rstrip()) :]
    return f"{earlier}{newline}{heading.rstrip(':*_')}{gap}{word}{rest}"


def _report(answer: str, mentions: list[_Mention], success: str) -> _Mention | None:
    """Choose the verdict of an agent on its own work."""
    plain = [mention for mention in mentions if not mention.is_listed]
    # Output that a failure quotes does not turn it into a success.
    while len(plain) > 1 and plain[-1].word == success and _INDENTED.match(answer, plain[-1].line):
        plain.pop()
    listed = mentions[mentions.index(plain[-1]) + 1 :] if plain else mentions
    doubts = [mention for mention in listed if mention.word != success]
    if not mentions or (plain and doubts and plain[-1].word == success):
        return None
    return (plain or doubts or listed)[-1]


def _judgement(answer: str, mentions: list[_Mention], success: str) -> _Mention | None:
    """Choose the verdict of an agent on another's work."""
    quotations = list(_QUOTED.finditer(answer))
    unquoted = _QUOTED.sub(_hidden, answer)
    claims = [mention for mention in mentions if mention.word == success]
    withdrawn = [claim for claim in claims if _WITHDRAWAL.match(answer, claim.end)]
    own = [claim for claim in claims if _is_own(unquoted, claim)]
    standing = [claim for claim in own if not _WITHDRAWAL.match(answer, claim.end)]
    if against := [mention for mention in mentions if mention.word != success]:
        last = ([mention for mention in against if not mention.is_listed] or against)[-1]
        is_final = not standing or (last.start > standing[-1].start and not last.is_listed)
        is_unused = bool(claims) and _IS_UNUSED.match(answer, last.end)
        return last if is_final and not is_unused else None
    is_doubtful = (
        withdrawn
        or any(quotation["open"] is not None for quotation in quotations)
        or _DENIALS[success].search(_UNTICKED.sub("", answer))
        or (success == JUDGE_WORDS[0] and _OPEN_CRITERION.search(CODE_BLOCK.sub("", answer)))
    )
    return standing[-1] if standing and not is_doubtful else None


def _is_own(text: str, claim: _Mention) -> bool:
    """Whether *claim* is its author's statement. Quotations are hidden in *text*."""
    opening = _OWN_OPENING.fullmatch(text, claim.line, claim.word_start)
    word = text[claim.word_start : claim.end]
    if opening is None or not word.upper().startswith(claim.word):
        return False
    if opening["code"] and "`" not in word:
        return False
    # Programs print a status, too.
    if not word.isupper() and not _ANNOUNCEMENT.search(opening["label"] or ""):
        return False
    previous = text[max(claim.line - 200, 0) : claim.line].rstrip().rpartition("\n")[2]
    return not _LEAD_IN.search(previous) or bool(_ANNOUNCEMENT.search(previous))


def _hidden(match: re.Match[str]) -> str:
    return re.sub(r"[^\n]", "x", match[0])


def _mentions(prose: str, words: Sequence[str]) -> Iterator[_Mention]:
    choices = "|".join(f"(?P<w{n}>{_SPELLINGS.get(word, word)})" for n, word in enumerate(words))
    pattern = re.compile(
        rf"(?:^(?:\d{{1,2}}[.)])?|(?P<inline>(?<=[.!] ))){_DECORATION}"
        rf"(?P<label>{_LABEL}{_DECORATION})?(?P<word>(?i:{choices}))(?![^\W_])"
        rf"{_CLOSING}(?P<separator>{_SEPARATOR}{_CLOSING})?",
        re.MULTILINE,
    )
    last_paragraph = max((gap.end() for gap in re.finditer(r"\n[ \t\r]*\n", prose)), default=0)
    for match in pattern.finditer(prose):
        word = next(word for n, word in enumerate(words) if match[f"w{n}"])
        is_capitals = match["word"].isupper()
        separator = match["separator"]
        is_opening = word != words[0] and match.start() == last_paragraph
        if match["inline"] is not None:
            is_verdict = is_capitals and ":" in (separator or "")
        elif separator is None:
            is_verdict = is_capitals and is_opening
        else:
            is_verdict = is_capitals or is_opening or match["label"] is not None
        if is_verdict:
            line = prose.rfind("\n", 0, match.start()) + 1
            is_listed = bool(_LISTED.match(prose, line))
            yield _Mention(word, match.start(), match.end(), line, match.start("word"), is_listed)
