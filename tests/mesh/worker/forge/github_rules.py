"""
The rules of the stand-in's `main`, and what GitHub makes of them.

Sources, in GitHub's documentation unless they name a repository:

- "About protected branches": each setting, and that administrators are exempt by default.
- "Available rules for rulesets": the same settings, and `allowed_merge_methods`. Neither they nor
  linear history change the repository's `allow_*` fields (runatlantis/atlantis 1176).
- "Troubleshooting required status checks": a check that never reports blocks the merge.
- REST, "Branches" and "Rules": anyone reads a branch's required checks and its rulesets, and only
  an administrator its classic protection.
- `mergeable_state` has no documented values. That `behind` hides `blocked` is assumed.
"""

from __future__ import annotations

from attrs import define

METHODS = ("merge", "squash", "rebase")


@define(kw_only=True)
class Rulebook:
    """
    Attributes:
        is_ruleset: These are a ruleset, which exempts nobody, and not classic protection.
        methods: Those that the repository's settings allow.
        ruleset_methods: Those that its ruleset allows.
    """

    is_ruleset: bool = False
    approvals: int = 0
    checks: tuple = ()
    is_strict: bool = False
    is_linear: bool = False
    dismisses_stale: bool = False
    needs_resolution: bool = False
    has_queue: bool = False
    methods: tuple = METHODS
    ruleset_methods: tuple = METHODS

    def unmet(self, *, verdicts, passed, open_threads):
        """Return the rules that block a merge. *verdicts*: the latest one of each reviewer."""
        rules = {
            "an approving review is required": verdicts.count("APPROVED") < self.approvals,
            "changes are requested": self.approvals and "CHANGES_REQUESTED" in verdicts,
            "a required status check is expected": not passed.issuperset(self.checks),
            "a conversation must be resolved": self.needs_resolution and open_threads,
        }
        return [rule for rule, is_unmet in rules.items() if is_unmet]

    def against(self, method):
        """Return why *method* is refused. The words are those of renovatebot/renovate 12290."""
        is_ruled_out = self.is_ruleset and method not in self.ruleset_methods
        if (
            method in self.methods
            and not is_ruled_out
            and not (self.is_linear and method == "merge")
        ):
            return None
        kind = "Merge commits" if method == "merge" else f"{method.title()} merges"
        return f"{kind} are not allowed on this repository."

    def settings(self):
        keys = ("allow_merge_commit", "allow_squash_merge", "allow_rebase_merge")
        return {key: name in self.methods for name, key in zip(METHODS, keys, strict=True)}

    def summary(self):
        checks = {"contexts": list(self.checks) * (not self.is_ruleset), "checks": []}
        # `enabled` is in the description's schema `branch-protection`, which is the classic one.
        classic = {"enabled": not self.is_ruleset, "required_status_checks": checks}
        return {"protected": True, "protection": classic}

    def protection(self):
        reviews = {"required_approving_review_count": self.approvals}
        return self.summary()["protection"] | {
            "required_pull_request_reviews": reviews
            | {"dismiss_stale_reviews": self.dismisses_stale},
            "required_linear_history": {"enabled": self.is_linear},
            "required_conversation_resolution": {"enabled": self.needs_resolution},
        }

    def ruleset(self):
        reviews = {
            "required_approving_review_count": self.approvals,
            "allowed_merge_methods": list(self.ruleset_methods),
            "dismiss_stale_reviews_on_push": self.dismisses_stale,
            "required_review_thread_resolution": self.needs_resolution,
            "require_code_owner_review": False,
            "require_last_push_approval": False,
        }
        checks = {
            "required_status_checks": [{"context": name} for name in self.checks],
            "strict_required_status_checks_policy": self.is_strict,
        }
        return [
            {"type": "pull_request", "parameters": reviews},
            {"type": "required_status_checks", "parameters": checks},
            *[{"type": "required_linear_history"}] * self.is_linear,
            *[{"type": "merge_queue"}] * self.has_queue,
        ] * self.is_ruleset
