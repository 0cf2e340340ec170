"""What keeps a step from running twice, for the report and for a cluster's verdict."""

from __future__ import annotations

from typing import Final

GIVE_KEY: Final = "give the step's effect an idempotency key, such as task.id"
DECLARE_ONCE: Final = "declare its function with @mesh.step(once=True)"
DESPITE_SHARE: Final = (
    "in spite of when_apart=share, which covers neither a schedule nor the seconds around a cut: "
    f"add share_by=region to the swarm, or {GIVE_KEY}"
)
DESPITE_MAJORITY: Final = (
    "in spite of the majority, which takes over a step that was running at a cut: "
    f"{GIVE_KEY}, or declare it with @mesh.step(once=True)"
)
DESPITE_SHARE_BY_REGION: Final = (
    "in spite of share_by=region, as when both sides create one key, or a task's region changes "
    f"while they are apart: {GIVE_KEY}"
)
