"""The table of peers stays readable in a fleet."""

from cli.output.status import peers


def peer(name, state, **more):
    unmeasured = dict.fromkeys(("address", "in_sync", "rtt_ms", "last_heard_s"))
    return {"node_id": "ab" * 32, "name": name, "state": state, **unmeasured, **more}


def test_trouble_comes_first_and_a_summary_last():
    hub = peer("hub", "connected", in_sync=True)
    workers = [peer(f"w{n:02}", "waiting", through=hub) for n in range(96)]
    behind = peer("behind", "connected", in_sync=False)
    _, *rows, summary = peers([*workers, hub, behind, peer("zed", "waiting")]).splitlines()
    assert [row.split()[0] for row in rows[:4]] == ["zed", "behind", "hub", "w00"]
    assert summary == "99 peers: 2 connected, 96 through others, 1 out of reach: zed (abababab)"
    assert len(peers(workers[:16]).splitlines()) == 1 + 16
