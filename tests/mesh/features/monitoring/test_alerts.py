"""Each alert is sent once, to the right recipients, with a remedy."""

from __future__ import annotations

import base64
import json
import shutil
import socketserver
import ssl
import subprocess
from contextlib import suppress
from pathlib import Path

import pytest

from mesh.features.monitoring.alerts import CAUSES_MAX, Alerts, Problem
from mesh.features.monitoring.channels import deliver, is_channel
from mesh.features.monitoring.checks import CHECKS, Check
from tests.mesh.features.monitoring.receivers import receivers, serving

PROBLEM = Problem("", "the disk takes nothing", "free space")
PAYLOAD = {
    "at": "2026-12-01T00:00:00Z",
    "mesh": "acme",
    "node": "laptop",
    "check": "storage",
    "severity": "critical",
    "state": "raised",
    "found": "the disk takes nothing",
    "remedy": "free space",
}


def _alerts_over(alerts: Alerts, check: Check, problems: list[Problem], now_s: float) -> list[bool]:
    return [alert.is_over for alert in alerts.update(check, problems, now_s)]


@pytest.mark.parametrize("check", CHECKS, ids=lambda check: check.name)
def test_alert_fires_once_and_again_on_later_recurrence(check: Check) -> None:
    alerts, after = Alerts(), check.after_s
    times = (0, after, after + 9, after + 99)
    sent = [is_over for now_s in times for is_over in _alerts_over(alerts, check, [PROBLEM], now_s)]
    assert sent == [False]
    assert _alerts_over(alerts, check, [], after + 100) == [True]
    # A flapping problem raises no further alert until the cool-down has passed.
    assert _alerts_over(alerts, check, [], after + 101) == []
    later = after + check.cool_down_s + 200
    assert _alerts_over(alerts, check, [PROBLEM], later) == ([] if after else [False])


def test_flapping_alert_is_suppressed() -> None:
    alerts, check = Alerts(), CHECKS[1]
    sent = []
    for second in range(1, 60):
        sent += _alerts_over(alerts, check, [PROBLEM] * (second % 2), second)
    assert sent == [False, True]
    # A problem that is present after the cool-down raises an alert.
    assert _alerts_over(alerts, check, [PROBLEM], 1 + check.cool_down_s) == [False]


def test_causes_of_one_check_are_distinguished() -> None:
    alerts, check = Alerts(), CHECKS[6]
    both = [Problem(name, f"{name} has failed", "") for name in "ab"]
    assert [alert.problem.subject for alert in alerts.update(check, both, 0)] == ["a", "b"]
    assert [alert.problem.subject for alert in alerts.update(check, both[:1], 1)] == ["b"]


def test_file_and_webhook_get_the_same_alert(tmp_path: Path) -> None:
    with receivers() as got:
        deliver(got.url, PAYLOAD, "")
        deliver(got.url, PAYLOAD | {"found": "long " * 1_000}, "")
    deliver(f"file:{tmp_path}/alerts", PAYLOAD, "")
    deliver(f"file:{tmp_path}/alerts", PAYLOAD, "")
    lines = (tmp_path / "alerts").read_text().splitlines()
    assert [json.loads(line) for line in lines] == [PAYLOAD, PAYLOAD]
    plain, long = got.posts
    assert plain.items() >= PAYLOAD.items()
    assert plain["text"] == plain["content"] and PAYLOAD["found"] in plain["text"]
    assert len(long["content"]) == 2_000


@pytest.mark.parametrize("status", [500, 429, 301, 302, 303, 307, None])
def test_a_webhook_that_has_not_taken_an_alert_is_an_error(status: int | None) -> None:
    with receivers() as got:
        got.status = status
        with pytest.raises(OSError, match=str(status or "BadStatusLine")):
            deliver(got.url, PAYLOAD, "")


def test_task_text_mentions_nobody() -> None:
    mentions = (
        *("<!channel>", "<!here|here>", "<!subteam^S1>", "<@U123>", "<#C123>", "<@&42>"),
        *("@channel", "x.@ALL", "é@anna", "a@everyone", "@here", "@**all**"),
        *("<at>Anna</at>", "<AT id=0>", "<users/all>"),
    )
    text = " ".join(mentions)
    with receivers() as got:
        deliver(got.url, PAYLOAD | {"found": text, "details": f"{text} &#64;all git@host"}, "")
    (post,) = got.posts
    assert [one for one in mentions if one in json.dumps(post, ensure_ascii=False)] == []
    assert "<" not in post["text"] and "&#" not in post["text"]
    assert post["allowed_mentions"] == {"parse": []}
    assert post["found"].replace("\u200b", "") == text and "git@host" in post["text"]


@pytest.mark.parametrize(
    "title",
    [
        "a\r\nBcc: eve@example.com\r\n\r\nbody",
        "a\u2028Bcc: eve@example.com\x85X: y\x00\ud800",
        "=?utf-8?q?a=0D=0ABcc:_eve@example.com?=",
        "ログイン画面" * 40,
    ],
    ids=["line break", "separators", "encoded word", "wide"],
)
def test_task_text_adds_no_mail_header(title: str) -> None:
    with receivers() as got:
        deliver("mailto:ops@example.com", PAYLOAD, got.mail_server)
        deliver("mailto:ops@example.com", PAYLOAD | {"found": title}, got.mail_server)
    plain, quoting = got.mails
    assert quoting.keys() == plain.keys() and "\n" not in quoting["Subject"]
    assert {"Date", "Message-ID", "From"} <= set(plain.keys()) and plain["To"] == "ops@example.com"
    assert plain["Subject"] == "[acme] the disk takes nothing"
    assert "free space" in plain.get_content()


def test_task_text_does_not_control_the_console(capsys: pytest.CaptureFixture[str]) -> None:
    deliver("console", PAYLOAD | {"found": "a\x1b[2J\rb"}, "")
    assert "a [2J b" in capsys.readouterr().err


@pytest.mark.skipif(not shutil.which("openssl"), reason="openssl is missing")
def test_password_is_sent_only_to_a_trusted_mail_server(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    make = (
        "openssl req -x509 -newkey ed25519 -nodes -keyout key -out certificate -subj /CN=mail "
        "-addext subjectAltName=IP:127.0.0.1"
    )
    subprocess.run(make.split(), cwd=tmp_path, check=True, capture_output=True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "certificate", tmp_path / "key")
    logins: list[bytes] = []

    class Mailbox(socketserver.BaseRequestHandler):
        def handle(self) -> None:
            for line in (b"220 here\r\n", b"250-here\r\n250 STARTTLS\r\n"):
                self.request.sendall(line)
                self.request.recv(1024)
            self.request.sendall(b"220 go on\r\n")
            with suppress(OSError), context.wrap_socket(self.request, server_side=True) as secret:
                secret.recv(1024)
                secret.sendall(b"250-here\r\n250 AUTH PLAIN\r\n")
                logins.append(base64.b64decode(secret.recv(1024).split()[2]))
                secret.sendall(b"535 that is all\r\n")

    with serving(socketserver.TCPServer(("127.0.0.1", 0), Mailbox)) as port:
        server = f"smtp://ada%40example.com:a%2Fb@127.0.0.1:{port}"
        with pytest.raises(OSError, match="certificate verify failed"):
            deliver("mailto:ops@example.com", PAYLOAD, server)
        monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "certificate"))
        with pytest.raises(OSError, match="that is all"):
            deliver("mailto:ops@example.com", PAYLOAD, server)
    assert logins == [b"\0ada@example.com\0a/b"]


def test_invalid_channel_is_refused() -> None:
    assert all(map(is_channel, ("console", "file:/x", "https://a.example/x", "mailto:a@b")))
    assert not any(map(is_channel, ("", "x", "file:x", "http://", "mailto:x", "ftp://a.example")))


def test_a_problem_that_returns_with_another_cause_is_announced_at_once() -> None:
    alerts = Alerts()
    (check,) = (check for check in CHECKS if check.name == "workers")

    def is_announced(found: str) -> bool:
        raised = alerts.update(check, [Problem("machine", found, "")], 0)
        assert len(alerts.update(check, [], 0)) == len(raised), "each alert has its end"
        return bool(raised)

    assert is_announced("request 17a3 got HTTP 503")
    assert not is_announced("request 99b1 got HTTP 503"), "only a detail differs"
    assert is_announced("the model file is missing")
    assert not is_announced("request 5 got HTTP 503"), "it flaps between two causes"
    others = [is_announced(f"error {letter}") for letter in "abcde"]
    assert others.count(True) == CAUSES_MAX - 2, "it words its error differently each time"
