"""
Byzantine attacks by kind: `begin` runs when one starts, and `act` once per round.

A member's key can fall into the hands of software that ignores the protocol, and the honest hosts
must still agree. Each attack is one thing that such a host (`simulations.byzantine`) can do.

`logs` forks the host's log, forges signatures and writes far in the future. `messages` withholds
entries and lies in well-formed messages. `noise` replays, floods and sends malformed messages.
"""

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
