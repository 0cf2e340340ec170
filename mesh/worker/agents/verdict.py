"""
Verdicts: finding the word with which an agent concludes its answer, however it is formatted.

Models decorate a verdict with Markdown, a label or an emoji, and vary its punctuation. The same
words also occur in quoted test output and in lists of steps. In doubt there is no verdict, so that
the agent is asked, and a doubtful one is never read as a success.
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
_SPELLINGS: Final = {"APPROVE": "APPROVED?", "REJECT": "REJECT(?:ED)?"}
#: Emphasis, brackets, heading marks, emoji and spaces.
_DECORATION: Final = r"(?:[^\w\n]|_){0,12}?"
_CLOSING: Final = r"[*_`\])]{0,4}"
_LABEL: Final = rf"(?i:(?:final )?(?:verdict|status|result|outcome|decision)){_CLOSING}:"
#: A colon, a dash, a full stop or the end of the line.
_SEPARATOR: Final = r"[ \t]{0,2}(?:[:\uff1a\u2013\u2014]|-{1,2}(?!\w)|[.!](?!\w)|(?=\r?$))"
#: A choice that was not taken, in a list of check boxes.
_UNTICKED: Final = re.compile(r"(?:\[ \]|☐).*")
_LISTED: Final = re.compile(r"[ \t]*(?:[-*+•] |\d+[.)] |>)")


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
    plain = [mention for mention in mentions if not mention.is_listed]
    listed = mentions[mentions.index(plain[-1]) + 1 :] if plain else mentions
    doubts = [mention for mention in listed if mention.word != words[0]]
    if not mentions or (plain and doubts and plain[-1].word == words[0]):
        return None
    last = (plain or doubts or listed)[-1]
    return Verdict(last.word, answer[last.end :].strip(), answer[: last.start].strip())


def _hidden(match: re.Match[str]) -> str:
    return re.sub(r"[^\n]", "x", match[0])


def _mentions(prose: str, words: Sequence[str]) -> Iterator[_Mention]:
    choices = "|".join(f"(?P<{word}>{_SPELLINGS.get(word, word)})" for word in words)
    pattern = re.compile(
        rf"(?:^(?:\d{{1,2}}[.)])?|(?P<inline>(?<=[.!] ))){_DECORATION}"
        rf"(?P<label>{_LABEL}{_DECORATION})?(?P<word>(?i:{choices}))(?![^\W_])"
        rf"{_CLOSING}(?P<separator>{_SEPARATOR}{_CLOSING})?",
        re.MULTILINE,
    )
    last_paragraph = max((gap.end() for gap in re.finditer(r"\n[ \t\r]*\n", prose)), default=0)
    for match in pattern.finditer(prose):
        word = next(word for word in words if match[word])
        is_capitals, separator = match["word"].isupper(), match["separator"]
        is_opening = word != words[0] and match.start() == last_paragraph
        if match["inline"] is not None:
            is_verdict = is_capitals and ":" in (separator or "")
        elif separator is None:
            is_verdict = is_capitals and is_opening
        else:
            is_verdict = is_capitals or is_opening or match["label"] is not None
        if is_verdict:
            line = prose.rfind("\n", 0, match.start()) + 1
            yield _Mention(word, match.start(), match.end(), bool(_LISTED.match(prose, line)))
