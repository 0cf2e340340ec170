"""Recovery by another member after the founder's machine is lost or stolen."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.waiting import wait_until

Named = Callable[[str], Machine]


@pytest.fixture
def founded_by_anna(machine: Named) -> tuple[Machine, Machine, Machine, str]:
    """Anna, the founder, the members Ben and Carl, and the recovery code."""
    anna = machine("anna")
    code = anna.ok("init", "--name", "acme", "--node-name", "anna")["recovery_code"]
    anna.ok("up", *LOOPBACK_ONLY)
    others = []
    for name in ("ben", "carl"):
        others.append(machine(name))
        ticket = anna.ok("invite")["ticket"]
        others[-1].ok("join", "--name", name, *LOOPBACK_ONLY, MESH_TICKET=ticket)
    return anna, *others, code  # type: ignore[return-value]


def titles(machine: Machine) -> set[str]:
    return {item["title"] for item in machine.ok("list")}


@pytest.mark.full
def test_stolen_founder_key_is_superseded(
    founded_by_anna: tuple[Machine, Machine, Machine, str],
) -> None:
    anna, ben, carl, code = founded_by_anna
    anna.ok("create", "By Anna")
    carl.ok("create", "By Carl")
    wait_until(lambda: titles(ben) == {"By Anna", "By Carl"}, within_s=20)
    assert "mesh recover" in ben.fails(5, "revoke", "anna", "--yes")["hint"]
    assert "mistyped" in ben.fails(2, "recover", "--yes", stdin="abcd\n")["message"]
    assert "pass --yes" in ben.fails(2, "recover", code)["hint"]
    plan = ben.ok("recover", code, "--dry-run")
    assert ([item["name"] for item in plan["out"]], plan["entries"]) == (["anna"], 0)
    assert ben.ok("recover", "--yes", stdin=f"{code}\n")["done"]
    assert "full control" in ben.fails(5, "recover", code, "--yes")["message"]
    # The thief with Anna's key is notified of the revocation and can no longer write.
    wait_until(lambda: anna.ok("status")["revoked"], within_s=20)
    assert "recovery code" in anna.fails(6, "create", "By the thief")["message"]
    assert anna.fails(6, "invite")
    # The members that Anna admitted keep working, and Ben can now revoke and admit.
    carl.ok("create", "Carl goes on")
    wait_until(lambda: titles(ben) == {"By Anna", "By Carl", "Carl goes on"}, within_s=20)
    assert ben.ok("revoke", "carl", "--yes")["done"]
    wait_until(lambda: carl.ok("status")["revoked"], within_s=20)
    shown = ben.run("status").stdout
    assert "the founder" in shown and "revoked by the recovery code" in shown and "carl" in shown
    assert f"mesh adopt {carl.ok('status')['node_id'][:8]}" in shown


@pytest.mark.full
def test_member_joining_after_a_takeover_sees_the_same_state(
    founded_by_anna: tuple[Machine, Machine, Machine, str], machine: Named
) -> None:
    anna, ben, carl, code = founded_by_anna
    anna.ok("create", "By Anna")
    wait_until(lambda: titles(ben) == {"By Anna"}, within_s=20)
    anna.ok("down")
    ben.ok("recover", code, "--yes")
    dora = machine("dora")
    dora.ok("join", "--name", "dora", *LOOPBACK_ONLY, MESH_TICKET=ben.ok("invite")["ticket"])
    dora.ok("create", "By Dora")
    wait_until(
        lambda: titles(carl) == titles(ben) == titles(dora) == {"By Anna", "By Dora"}, within_s=20
    )
    states = {item.ok("status")["state_hash"] for item in (ben, dora)}
    assert len(states) == 1
    ben.ok("down")
    ben.ok("up", *LOOPBACK_ONLY)
    assert ben.ok("status")["state_hash"] in states


@pytest.mark.full
def test_another_steward_continues_without_the_founder(
    founded_by_anna: tuple[Machine, Machine, Machine, str], machine: Named
) -> None:
    anna, ben, carl, _ = founded_by_anna
    anna.ok("grant", "ben", "--role", "steward")
    anna.wait_for_sync()
    wait_until(lambda: ben.ok("status")["entries"] == anna.ok("status")["entries"], within_s=20)
    anna.ok("down")
    assert ben.ok("revoke", "carl", "--yes")["done"]
    wait_until(lambda: carl.ok("status")["revoked"], within_s=20)
    dora = machine("dora")
    dora.ok("join", "--name", "dora", *LOOPBACK_ONLY, MESH_TICKET=ben.ok("invite")["ticket"])


@pytest.mark.full
def test_late_writes_of_a_recovered_founder_are_reissued(
    founded_by_anna: tuple[Machine, Machine, Machine, str],
) -> None:
    anna, ben, carl, code = founded_by_anna
    anna.ok("create", "Before")
    wait_until(lambda: titles(ben) == titles(carl) == {"Before"}, within_s=20)
    anna.ok("down")
    anna.ok("create", "Off line")
    ben.ok("recover", code, "--yes")
    anna.ok("up", *LOOPBACK_ONLY)
    wait_until(lambda: anna.ok("status")["revoked"], within_s=20)
    assert titles(ben) == {"Before"}
    anna.ok("down")
    anna.ok("doctor", "--repair", "--ticket", ben.ok("invite")["ticket"])
    anna.ok("up", *LOOPBACK_ONLY)
    wait_until(lambda: titles(ben) == titles(carl) == {"Before", "Off line"}, within_s=40.0)
    anna.ok("create", "Back")
