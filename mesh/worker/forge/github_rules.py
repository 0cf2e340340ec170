"""Reading a GitHub branch's rules: the repository's settings, rulesets and classic protection."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final
from urllib.parse import quote

from attrs import evolve

from mesh.worker.forge.protocol import Rules
from mesh.worker.forge.rest import Rest, text, unless

_METHODS: Final = {
    "merge": "allow_merge_commit",
    "squash": "allow_squash_merge",
    "rebase": "allow_rebase_merge",
}
_LINEAR: Final = ("squash", "rebase")
#: The rules that a merge which is pushed directly cannot meet.
_AGAINST_PUSHES: Final = frozenset(
    {"pull_request", "required_status_checks", "merge_queue", "required_deployments", "update"}
)
#: By their names in rulesets and in classic protection.
_OTHERS: Final = {
    "required_review_thread_resolution": "resolved conversations",
    "required_conversation_resolution": "resolved conversations",
    "require_code_owner_review": "a code owner's approval",
    "require_code_owner_reviews": "a code owner's approval",
    "require_last_push_approval": "an approval of the last push",
    "required_signatures": "signed commits",
    "required_deployments": "a deployment",
    "code_scanning": "code scanning results",
    "workflows": "certain workflows",
    "update": "the right to update it",
    "lock_branch": "being unlocked",
}


def read(api: Rest, branch: str) -> Rules:
    """Return the strictest of everything that applies to *branch*."""
    parts = list(_parts(api, quote(branch)))
    return Rules(
        approvals=max(part.approvals for part in parts),
        checks=tuple(sorted({name for part in parts for name in part.checks})),
        others=tuple(sorted({words for part in parts for words in part.others})),
        methods=tuple(name for name in _METHODS if all(name in part.methods for part in parts)),
        hides_approvals=any(part.hides_approvals for part in parts),
        is_protected=any(part.is_protected for part in parts),
    )


def _parts(api: Rest, branch: str) -> Iterator[Rules]:
    # A token that may not write sees none of these settings.
    yield api.http.get(
        api.path(),
        lambda it: Rules(methods=tuple(n for n, key in _METHODS.items() if it.get(key, True))),
    )
    # Private repositories on the free plan have no rules, and answer 403.
    with unless(403, 404):
        yield from api.http.pages(api.listing(f"/rules/branches/{branch}"), _of_ruleset)
    with unless(403, 404):
        path = api.path(f"/branches/{branch}")
        summary, is_classic = api.http.get(path, _summary)
        if summary:
            yield summary
            details = Rules(hides_approvals=is_classic, methods=tuple(_METHODS))
            with unless(403, 404):
                details = api.http.get(f"{path}/protection", _classic)  # For administrators only.
            yield details


def _summary(branch: Any) -> tuple[Rules | None, bool]:
    """A branch also reads as protected if only rulesets apply."""
    if not branch["protected"]:
        return None, False
    is_classic = bool(branch["protection"].get("enabled"))
    return evolve(_classic(branch["protection"]), is_protected=is_classic), is_classic


def _of_ruleset(found: Any) -> Rules:
    kind = found["type"]
    given = found.get("parameters") or {}
    usual = _LINEAR if kind == "required_linear_history" else _METHODS
    return Rules(
        approvals=int(given.get("required_approving_review_count") or 0),
        checks=tuple(text(it["context"]) for it in given.get("required_status_checks") or ()),
        others=_others({kind: True, **given}),
        methods=tuple(given.get("allowed_merge_methods") or usual),
        is_protected=kind in _AGAINST_PUSHES,
    )


def _classic(found: Any) -> Rules:
    reviews = found.get("required_pull_request_reviews") or {}
    enabled = {key: it.get("enabled") for key, it in found.items() if isinstance(it, dict)}
    return Rules(
        approvals=int(reviews.get("required_approving_review_count") or 0),
        checks=tuple(map(text, (found.get("required_status_checks") or {}).get("contexts") or ())),
        others=_others(enabled | reviews),
        methods=_LINEAR if enabled.get("required_linear_history") else tuple(_METHODS),
        is_protected=True,
    )


def _others(settings: dict[str, Any]) -> tuple[str, ...]:
    return tuple(words for key, words in _OTHERS.items() if settings.get(key))
