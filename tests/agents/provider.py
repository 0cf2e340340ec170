"""
The scripted model behind a subscription's login, reached as an HTTPS proxy.

A refresh token works once, and its use ends the access token too (anthropics/claude-code 37996,
riba2534/happyclaw 66). A second use gets `invalid_grant` (RFC 6749, 5.2).
"""

from __future__ import annotations

import base64
import json
import ssl
import subprocess
import threading
import time
from contextlib import suppress
from pathlib import Path

from tests.agents.model import Handler, Model

LIFETIME_S = 28_800
_HOSTS = (
    "*.anthropic.com",
    "*.claude.com",
    "claude.ai",
    "*.openai.com",
    "chatgpt.com",
    "gateway.example",
)


def _signed(claims: dict) -> str:
    parts = ({"alg": "none"}, claims, "signature")
    encoded = (base64.urlsafe_b64encode(json.dumps(part).encode()) for part in parts)
    return b".".join(part.rstrip(b"=") for part in encoded).decode()


class Provider(Model):
    """`renewals` says of each use of a refresh token whether it was granted."""

    def __init__(self, folder: Path) -> None:
        super().__init__(_Handler)
        self.certificate, key = folder / "provider.pem", folder / "provider.key"
        request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=provider"
        names = "subjectAltName=" + ",".join(f"DNS:{host}" for host in _HOSTS)
        options = ("-addext", names, "-addext", "basicConstraints=critical,CA:FALSE")
        files = ("-keyout", key, "-out", self.certificate)
        subprocess.run(["openssl", *request.split(), *options, *files], check=True)
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.tls.load_cert_chain(self.certificate, key)
        self.lock, self.renewals = threading.Lock(), []
        self.issue(-1)

    def issue(self, lifetime_s: float = LIFETIME_S) -> None:
        """Replace both tokens."""
        self.expires_s = int(time.time() + lifetime_s)
        self.refresh = f"refresh-{time.time_ns()}"
        account = {"chatgpt_account_id": "account", "chatgpt_plan_type": "plus"}
        claims = {"exp": self.expires_s, "jti": time.time_ns()}
        self.access = _signed({**claims, "https://api.openai.com/auth": account})

    def environment(self) -> dict[str, str]:
        trust = dict.fromkeys(("NODE_EXTRA_CA_CERTS", "SSL_CERT_FILE"), str(self.certificate))
        return {"https_proxy": self.url, "CLAUDE_CODE_DISABLE_NONESSENTIAL_TRAFFIC": "1", **trust}

    def log_in(self, agent: str, home: Path) -> Path:
        """Store the present tokens as the agent's own login does; return the file."""
        if agent == "claude":
            tokens = {"accessToken": self.access, "refreshToken": self.refresh}
            tokens |= {"expiresAt": self.expires_s * 1000, "subscriptionType": "max"}
            login = {"claudeAiOauth": {**tokens, "scopes": ["user:inference", "user:profile"]}}
            path = home / ".claude/.credentials.json"
        else:
            tokens = {"id_token": self.access, "access_token": self.access, "account_id": "account"}
            login = {"tokens": {**tokens, "refresh_token": self.refresh}}
            login["last_refresh"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
            path = home / ".codex/auth.json"
        path.parent.mkdir(exist_ok=True)
        path.with_suffix(".new").write_text(json.dumps(login))
        return path.with_suffix(".new").replace(path)


class _Handler(Handler):
    server: Provider

    def do_CONNECT(self) -> None:  # noqa: N802
        self.send_response(200)
        self.end_headers()
        with suppress(OSError), self.server.tls.wrap_socket(self.connection, True) as inner:
            _Handler(inner, self.client_address, self.server)

    def do_GET(self) -> None:  # noqa: N802
        if self.path.endswith("/accounts/check"):
            # Codex asks this before each turn (ndycode/codex-multi-auth 700).
            account = {"id": "account", "workspace_backend_origin": "https://chatgpt.com"}
            self._json(
                200, {"accounts": [{**account, "account_routing_override": "NO_CONSTRAINT"}]}
            )
            return
        # Codex takes this status as the advice to use HTTP instead of a WebSocket.
        self._json(426 if self.headers["Upgrade"] else 404, {})

    def do_POST(self) -> None:  # noqa: N802
        server = self.server
        is_valid = self.headers["Authorization"] == f"Bearer {server.access}"
        if is_valid and time.time() < server.expires_s and "/oauth/" not in self.path:
            super().do_POST()
            return
        body = self.rfile.read(int(self.headers["Content-Length"] or 0))
        if not self.path.endswith("/oauth/token"):
            error = {"type": "authentication_error", "message": "OAuth token has expired."}
            self._json(401, {"type": "error", "error": error})
            return
        with server.lock:
            server.renewals.append(is_granted := server.refresh.encode() in body)
            if is_granted:
                server.issue()
        if not is_granted:
            self._json(400, {"error": "invalid_grant"})
            return
        # The token is spent while the answer is on its way.
        time.sleep(1)
        tokens = {"access_token": server.access, "refresh_token": server.refresh}
        self._json(
            200, {**tokens, "expires_in": LIFETIME_S, "scope": "user:inference user:profile"}
        )

    def _json(self, status: int, document: dict) -> None:
        self._send(status, {"Content-Type": "application/json"}, json.dumps(document))
