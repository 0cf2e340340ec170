"""Each alert is sent once, to the right recipients, with a remedy."""

from __future__ import annotations

import base64
import json
import shutil
import socketserver
import ssl
import subprocess
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

import pytest

from mesh.features.monitoring.alerts import Alerts, Problem
from mesh.features.monitoring.channels import deliver, is_channel
from mesh.features.monitoring.checks import CHECKS, Check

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


@contextmanager
def _serving(server: socketserver.BaseServer) -> Iterator[int]:
    thread = threading.Thread(target=server.serve_forever, args=(0.01,))
    thread.start()
    try:
        yield server.server_address[1]  # type: ignore[index, misc]
    finally:
        server.shutdown()
        thread.join()
        server.server_close()


def test_file_and_webhook_get_the_same_alert(tmp_path: Path) -> None:
    received: list[Any] = []

    class Hook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            received.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            assert self.headers["User-Agent"].startswith("worknode-mesh/")
            self.send_response(204 if self.path == "/good" else 500)
            self.end_headers()

        def log_message(self, *_: object) -> None:
            pass

    with _serving(HTTPServer(("127.0.0.1", 0), Hook)) as port:
        deliver(f"http://127.0.0.1:{port}/good", PAYLOAD, "")
        with pytest.raises(OSError, match="500"):
            deliver(f"http://127.0.0.1:{port}/bad", PAYLOAD, "")
        deliver(f"http://127.0.0.1:{port}/good", PAYLOAD | {"found": "<!channel> " * 300}, "")
    deliver(f"file:{tmp_path}/alerts", PAYLOAD, "")
    deliver(f"file:{tmp_path}/alerts", PAYLOAD, "")
    lines = (tmp_path / "alerts").read_text().splitlines()
    assert [json.loads(line) for line in lines] == [PAYLOAD, PAYLOAD]
    plain, _, hostile = received
    assert plain.items() >= PAYLOAD.items()
    assert plain["text"] == plain["content"] and PAYLOAD["found"] in plain["text"]
    assert "<" not in hostile["text"]
    assert len(hostile["content"]) == 2_000 and hostile["allowed_mentions"] == {"parse": []}


def test_email_includes_the_remedy() -> None:
    lines: list[str] = []

    class Mailbox(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.wfile.write(b"220 here\r\n")
            is_text = False
            while line := self.rfile.readline():
                lines.append(line.decode().strip())
                if is_text:
                    is_text = lines[-1] != "."
                    self.wfile.write(b"" if is_text else b"250 taken\r\n")
                    continue
                is_text = lines[-1].lower() == "data"
                if lines[-1].lower() == "quit":
                    self.wfile.write(b"221 bye\r\n")
                    return
                self.wfile.write(b"354 go on\r\n" if is_text else b"250 yes\r\n")

    with _serving(socketserver.TCPServer(("127.0.0.1", 0), Mailbox)) as port:
        deliver("mailto:ops@example.com", PAYLOAD, f"smtp://127.0.0.1:{port}")
    assert "rcpt TO:<ops@example.com>" in lines
    assert "Subject: [acme] the disk takes nothing" in lines
    assert any("free space" in line for line in lines)
    assert {"Date", "Message-ID", "From", "To"} <= {line.partition(":")[0] for line in lines}
    assert all(map(str.isascii, lines)), "the server did not offer 8BITMIME"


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

    with _serving(socketserver.TCPServer(("127.0.0.1", 0), Mailbox)) as port:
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
