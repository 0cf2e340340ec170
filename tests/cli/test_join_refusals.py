"""How `join` handles one member's refusal while other members have not been tried."""

from __future__ import annotations

from typing import Any

import pytest

from cli.app import App
from cli.commands.join import wait_for_copy
from mesh.core.errors import Denied, Unavailable

REFUSED = [{"node_id": "ab" * 32, "code": 3, "text": "this ticket has expired"}]
KEYS = {"mesh_id": "m", "node_id": "n", "entries": 1, "worknodes": 0, "state_hash": "h"}


class ScriptedApp(App):
    """Returns the given statuses in turn, and then repeats the last."""

    def __init__(self, *found: dict[str, Any]) -> None:
        super().__init__()
        self._found = list(found)

    def call(self, *_: Any, **__: Any) -> Any:
        return {"member": True} | (self._found.pop(0) if len(self._found) > 1 else self._found[0])


def peer(state: str, *, in_sync: bool | None = None) -> dict[str, Any]:
    return {"state": state, "in_sync": in_sync, "address": "192.0.2.1:1"}


def test_refusal_is_not_final_while_another_member_is_being_dialled() -> None:
    dialing = {**KEYS, "peers": [peer("waiting")], "dials": [peer("dialing")], "goodbyes": REFUSED}
    admitted = {**KEYS, "peers": [peer("connected", in_sync=True)], "goodbyes": REFUSED}
    assert wait_for_copy(ScriptedApp(dialing, dialing, admitted), 30.0) == KEYS


def test_refusal_is_reported_at_once_when_no_other_member_is_being_dialled() -> None:
    refused = {**KEYS, "peers": [peer("waiting")], "dials": [peer("waiting")], "goodbyes": REFUSED}
    with pytest.raises(Denied, match="has expired"):
        wait_for_copy(ScriptedApp(refused), 30.0)


def test_being_in_sync_without_a_grant_is_no_success() -> None:
    void = {**KEYS, "member": False, "peers": [peer("connected", in_sync=True)]}
    refused = {**void, "peers": [peer("waiting")], "goodbyes": REFUSED}
    with pytest.raises(Denied):
        wait_for_copy(ScriptedApp(void, refused), 30.0)


@pytest.mark.parametrize(("state", "advises_relay"), [("waiting", True), ("connected", False)])
def test_timeout_advises_a_relay_only_if_no_member_has_answered(
    state: str, advises_relay: bool
) -> None:
    status = {**KEYS, "peers": [peer(state, in_sync=False)], "goodbyes": []}
    with pytest.raises(Unavailable) as raised:
        wait_for_copy(ScriptedApp(status), 0.0)
    assert ("relay" in raised.value.hint) is advises_relay
