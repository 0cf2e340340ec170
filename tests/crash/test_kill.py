"""SIGKILL under heavy writes: acknowledged writes survive, no log forks, and peers converge.

The long run also simulates power loss on every other kill.
"""

from __future__ import annotations

import random
from pathlib import Path
from typing import Final

import pytest
from attrs import evolve

from mesh.node import crashpoints
from tests.crash.rounds import Kill, crash_harness
from tests.tiers import Campaign, tiered

pytestmark = pytest.mark.full

#: Outages simulated per kill that has any; the next round starts from the last one.
OUTAGES: Final = 10


def kills_of(seed: int, *, points: tuple[str, ...], at_random: int, outages: int = 0) -> list[Kill]:
    """
    Return a kill at each of *points* and *at_random* timed ones, in a seeded order.

    Every other kill has *outages*, if any; over four seeds each point runs with and without them.
    """
    rnd = random.Random(seed)
    kills = [Kill(point=f"{point}:{rnd.randint(1, 40)}") for point in points]
    kills += [Kill(after_s=rnd.uniform(0.0, 0.5)) for _ in range(at_random)]
    if outages:
        # Founder and member alternate as the victim, so each gets both halves within four seeds.
        half = seed // 2 % 2
        kills[half::2] = [evolve(kill, outages=outages) for kill in kills[half::2]]
    rnd.shuffle(kills)
    return kills


@pytest.mark.parametrize("storms", tiered(["founder", "member"], quick=0, full=1))
async def test_acknowledged_writes_survive_sigkill(tmp_path: Path, storms: str) -> None:
    seed = 48213 if storms == "founder" else 48214
    # Every other crash point here, the rest in the other case.
    points = crashpoints.NAMES[storms == "founder" :: 2]
    async with crash_harness(tmp_path, storms=storms) as harness:
        for kill in kills_of(seed, points=points, at_random=2):
            await harness.round(kill, seed=seed)
        assert harness.acknowledged > 10 * harness.rounds


@pytest.mark.slow(shares=2)
async def test_kills_and_losses_of_power_lose_nothing(tmp_path: Path, campaign: Campaign) -> None:
    """For each seed, one home is killed at all crash points, and as often at random times."""
    points = crashpoints.NAMES
    for seed in campaign():
        storms = ("founder", "member")[seed % 2]
        async with crash_harness(tmp_path / f"{seed}", storms=storms) as harness:
            for kill in kills_of(seed, points=points, at_random=len(points), outages=OUTAGES):
                await harness.round(kill, seed=seed)
            assert harness.rounds == 2 * len(points) and harness.outages and harness.acknowledged
