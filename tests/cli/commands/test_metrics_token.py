"""The metrics address is open to other machines only with a token, which is never shown."""

from tests.cli.machine import LOOPBACK_ONLY, Machine

TOKEN = "sixteen-letters!"


def test_an_open_address_needs_a_token(founded: Machine) -> None:
    assert "metrics_token" in founded.fails(2, "config", "set", "metrics", ":9464")["hint"]
    assert TOKEN[:-1] not in str(founded.fails(2, "config", "set", "metrics_token", TOKEN[:-1]))
    shown = [founded.ok("config", "set", "metrics_token", TOKEN), founded.ok("config", "get")]
    assert TOKEN not in str(shown)
    founded.ok("config", "set", "metrics", ":9464")
    founded.fails(2, "config", "set", "metrics_token")
    (founded.home / "config.toml").write_text('metrics = "0.0.0.0:9464"\n')
    founded.fails(2, "up", *LOOPBACK_ONLY)
    assert founded.run("config", "check").returncode == 1
    founded.ok("config", "check", MESH_METRICS_TOKEN=TOKEN)
