"""Byzantine attacks by kind: `begin` runs when one starts, and `act` once per round."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.attacks import logs, messages, noise

if TYPE_CHECKING:
    from simulations.byzantine import Attacker


@frozen
class Attack:
    """
    One kind of attack: `begin` runs when it starts, and `act` once per simulated second.

    Message filters that `begin` installs are removed when it ends.
    """

    act: Callable[[Attacker], None] | None = None
    begin: Callable[[Attacker], None] | None = None


ATTACKS: Final[dict[str, Attack]] = {
    "forks_data": Attack(logs.fork_data),
    "forks_authority": Attack(logs.fork_authority),
    "forges": Attack(logs.forge),
    "replays": Attack(noise.replay),
    "floods": Attack(noise.flood),
    "withholds": Attack(begin=messages.withhold),
    "lies": Attack(messages.announce_missing, begin=messages.falsify_replies),
    "future": Attack(logs.write_ahead),
    "garbage": Attack(noise.send_garbage),
}

__all__ = ["ATTACKS", "Attack"]
