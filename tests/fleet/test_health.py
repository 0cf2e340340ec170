"""Every survivor names a dead member, also one to which it never had a link."""

import pytest
import trio
from attrs import evolve

from mesh.features.monitoring import monitor
from tests.fleet.fleet import Options, run

pytestmark = [pytest.mark.full, pytest.mark.timeout(600)]
HUB = Options("hub", 4, settle_s=16, is_ephemeral=False, is_lean=False)


async def down(machine):
    (check,) = (it for it in await machine.m.ask("health") if it["check"] == "peers")
    return [problem["found"].split()[2] for problem in check["problems"]]


def test_all_name_the_dead_member_and_the_one_with_a_channel_sends(tmp_path, monkeypatch):
    sent = []
    monkeypatch.setattr(monitor, "deliver", lambda _, payload, __: sent.append(payload))

    async def program(fleet):
        *survivors, victim, stopping = fleet.live
        (tmp_path / "n1" / "config.toml").write_text('alerts = ["console"]\n')
        await trio.sleep(6)
        victim.switch_off()
        await stopping.stop()
        await trio.sleep(90)
        assert [await down(machine) for machine in survivors] == [["n3"]] * 3
        assert [(it["node"], "n3 (" in it["found"]) for it in sent] == [("n1", True)]
        await survivors[2].m.ask("forget", peer="n3")
        assert [await down(machine) for machine in survivors] == [["n3"], ["n3"], []]

    run(evolve(HUB, nodes=5), tmp_path, program)


def test_workers_name_only_their_hub_and_no_node_stays_down_in_its_own_report(tmp_path):
    async def program(fleet):
        hub, *workers = fleet.live
        hub.place.side = 1
        await trio.sleep(80)
        assert [await down(machine) for machine in workers] == [["n0"]] * 2
        workers[0].switch_off()
        workers[1].place.side = 1
        await trio.sleep(20)
        assert await down(hub) == ["n1"]
        assert "n0 (" not in str(await hub.m.ask("report"))

    run(evolve(HUB, nodes=3), tmp_path, program)
