"""SSH addresses as users type them, and what the commands say about unreachable members."""

import io
import random
from types import SimpleNamespace

import click
import pytest

from cli.commands import join
from cli.daemon import settings
from cli.daemon.main import Options
from cli.output import reach
from cli.output.diagnostics import check_addresses
from cli.parsing.addresses import PEER, ReaderType
from mesh.core.addresses import ssh_host, text_of
from mesh.core.errors import UsageError
from mesh.core.relays import read_relay
from mesh.observe.masking import Masker

RELAY = ReaderType("URL", read_relay)


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("ssh://host", ("ssh://host", 7340)),
        ("ssh://ann@corp.example@host:2222/81", ("ssh://ann@corp.example@host:2222", 81)),
        ("ssh://[2001:db8::1]:22/", ("ssh://[2001:db8::1]:22", 7340)),
        ("[::1]:7", ("::1", 7)),
    ],
)
def test_address_survives_the_settings_file(tmp_path, text, address):
    assert PEER.convert(text, None, None) == address
    values = {"peers": (address,), "relays": ("ssh://a", "ssh://b")}
    settings.write(tmp_path, values)
    assert settings.load(tmp_path) == values


@pytest.mark.parametrize(
    "text",
    ["host", "ssh://", "ssh://-x", "ssh://-l@h", "ssh://h:0", "ssh://h:65536", "ssh://u:pw@h"],
)
def test_invalid_relay_is_refused(text):
    with pytest.raises(click.BadParameter, match="is not ssh://"):
        RELAY.convert(text, None, None)


def test_invalid_settings_are_refused():
    with pytest.raises(UsageError, match="limit is 4"):
        settings.parse("relays", [f"ssh://h{number}" for number in range(5)])
    with pytest.raises(UsageError, match="quotation"):
        settings.parse("dial_command", ["nc '%h"])


def test_relays_token_is_in_no_message_or_log():
    token = "s3cret" * 4
    url = f"https://relay.example.org/wnrelay{token}"
    assert RELAY.convert(f" HTTPS://Relay.example.org:443/wnrelay{token}/", None, None) == url
    for kind, text in [(RELAY, f"{url}/more"), (RELAY, f"{url}?"), (RELAY, url[8:]), (PEER, url)]:
        with pytest.raises(click.BadParameter) as caught:
            kind.convert(text, None, None)
        assert token not in caught.value.message
    assert Masker({}).mask(f"at {url}.") == "at https://relay.example.org/(hidden)."


def test_ticket_address_is_no_problem_once_a_member_is_known():
    dial = {"address": "10.0.0.1:7340", "last_error": "no answer", "asked": False}
    (finding,) = check_addresses({"peers": [], "dials": [dial]})
    assert "--reset" not in finding.remedy
    assert not list(check_addresses({"peers": [{"state": "waiting"}], "dials": [dial]}))


def test_parsed_host_round_trips_and_is_inert():
    rng, parsed = random.Random(1), 0
    pieces = [*"ab1@:.-_[]/ \n$`;%'é٣", "host", "22", "[::1]"]
    for _ in range(20_000):
        if host := ssh_host("ssh://" + "".join(rng.choices(pieces, k=rng.randrange(6)))):
            parsed += 1
            assert ssh_host(str(host)) == host
            assert PEER.convert(text_of((str(host), 9)), None, None) == (str(host), 9)
            for word in (host.name, host.user):
                assert word.isascii() and not word.startswith("-")
                assert not set(word) & set(" \n$`;%'/")
    assert parsed > 500


@pytest.mark.parametrize(
    ("advertised", "is_warned"),
    [
        (["192.168.1.2:7340", "[fd00::1]:7340", "127.0.0.1:1"], True),
        (["100.64.0.1:7340"], True),
        (["192.168.1.2:7340", "ssh://host/20000"], False),
        (["192.168.1.2:7340", "172.32.0.1:7340"], False),
        (["10.0.example.org:7340"], False),
        (["127.0.0.1:7340"], False),
    ],
)
def test_invite_warns_of_private_addresses(advertised, is_warned):
    assert bool(list(reach.ticket_warnings({}, advertised))) == is_warned


@pytest.mark.parametrize(
    ("address", "error", "tunnels", "said"),
    [
        ("10.0.0.1:7340", "no answer within 3 s", [], "behind NAT"),
        ("10.0.0.1:7340", "the peer belongs to another mesh", [], None),
        ("192.0.2.1:7340", "no answer within 3 s", [], None),
        ("ssh://u@host/20000", "", [], "--relay ssh://u@host"),
        ("ssh://u@host/20000", "", [{"name": "other"}], "--relay ssh://u@host"),
        ("ssh://u@host/20000", "", [{"name": "HOST"}], None),
    ],
)
def test_cause_of_isolation(address, error, tunnels, said):
    status = {"peers": [], "dials": [{"address": address, "last_error": error}], "tunnels": tunnels}
    why = reach.why_unreachable(status)
    assert said in " ".join(why) if said else why is None
    assert reach.why_unreachable(status | {"peers": [{"state": "connected"}]}) is None


@pytest.mark.parametrize(
    ("answer", "is_terminal", "is_used"),
    [("y\n", True, True), ("\n", True, False), ("y\n", False, False)],
)
def test_join_uses_a_tickets_host_only_if_confirmed(
    tmp_path, monkeypatch, answer, is_terminal, is_used
):
    ticket = SimpleNamespace(addresses=[("10.0.0.1", 7340), ("ssh://u@host", 20_000)])
    monkeypatch.setattr("capability.ticket.decode_ticket", lambda _: ticket)
    stdin = io.StringIO(answer)
    stdin.isatty = lambda: is_terminal
    monkeypatch.setattr("sys.stdin", stdin)
    app = SimpleNamespace(is_json=False, note=print, home=SimpleNamespace(path=tmp_path))
    options = join._with_confirmed_relay(app, "ticket", Options(str(tmp_path)))
    relays = ("ssh://u@host",) if is_used else None
    assert options.relays == (options.unsaved_settings or {}).get("relays") == relays


def test_a_copied_home_is_not_told_to_start_a_member():
    dials = [{"address": "10.0.0.1:7340", "last_error": "a copy of this home runs there"}]
    error = join._timeout_error({"peers": [], "dials": dials}, 4, has_answer=False)
    assert "join in a new home" in error.hint and "start a member" not in error.hint
