"""Readable explanations of rejected log entries and operations."""

import inspect

from capability.verdict import Reason
from mesh.replica.state import authorize
from mesh.replica.state.rejections import _EXPLANATIONS, describe_rejection


def test_only_self_explanatory_reasons_are_shown_unchanged() -> None:
    unchanged = {reason.value for reason in Reason if describe_rejection(reason) == reason}
    assert unchanged == {
        *("counts", "adopted", "malformed", "expired", "not yet valid", "revoked", "forked")
    }


def test_every_explained_reason_is_still_in_use() -> None:
    source = inspect.getsource(authorize)
    texts = [reason for reason in _EXPLANATIONS if not isinstance(reason, Reason)]
    assert texts
    assert [text for text in texts if f'"{text}"' not in source] == []
