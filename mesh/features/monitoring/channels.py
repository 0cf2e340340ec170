"""Alert channels: the terminal, a file, a webhook or a mailbox."""

from __future__ import annotations

import html
import json
import os
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import unquote, urlsplit

from mesh.core.effects import Log
from mesh.core.ui_url import UiUrl, link_to
from mesh.core.visible_text import with_visible_direction
from mesh.operations.version import VERSION
from mesh.storage import setup_notices
from mesh.storage.setup_notices import CHANNELS, Notice
from mesh.transport.no_proxy import proxy_handler
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import iso

if TYPE_CHECKING:
    from mesh.node.node import Node

#: Timeout for each step of a delivery.
TIMEOUT_S: Final = 10.0
_SMTP_PORT: Final = 25
_SMTPS_PORT: Final = 465
#: Discord rejects a longer `content`.
_DISCORD_CHARACTERS: Final = 2_000
#: ntfy turns a longer message into an attachment.
_NTFY_BYTES: Final = 4_000
#: The hosts of Teams' workflows.
_TEAMS: Final = (".logic.azure.com", ".api.powerplatform.com")
CONSOLE: Final = "console"
FILE: Final = "file:"
MAIL: Final = "mailto:"
WEB: Final = ("http://", "https://")
#: A zero-width space ends a mention, and is not seen.
_BREAK: Final = "\u200b"
#: `@channel` and `<@ID>` in Mattermost, Discord and Zulip, but not `git@host`; `<!here>` in Slack,
#: `<at>` in Teams, and `<users/all>` in Google Chat.
_MENTION: Final = re.compile(
    r"(?<![a-z0-9])@|@(?=everyone|here)|<(?=[!#]|/?at\b|users/)", re.IGNORECASE | re.ASCII
)
#: Control characters other than the newline, line separators, and halves of surrogate pairs.
_UNPRINTABLE: Final = re.compile(r"[\x00-\x09\x0b-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff]")


def is_channel(text: str) -> bool:
    """Whether *text* is a valid destination for alerts: `console`, `file:`, `mailto:` or a URL."""
    if text.startswith(MAIL):
        return "@" in text
    is_file = text.startswith(FILE + "/")
    return text == CONSOLE or is_file or (text.startswith(WEB) and bool(urlsplit(text).hostname))


def is_remote(channel: str) -> bool:
    """Whether *channel* is the same place for every node that has it."""
    return channel.startswith((MAIL, *WEB))


def link_of(node: Node, task: str | None = None) -> str | None:
    """Return where the web UI shows *task*, or else the overview; None without a `ui_url`."""
    ui_url = node.services.get(UiUrl).current()
    return link_to(ui_url, task) if ui_url else None


def payload_of(
    node: Node, check: str, severity: str, found: str, remedy: str, *, task: str | None = None
) -> dict[str, Any]:
    """Return what `deliver` sends. *task* is the id of the one task that it is about."""
    link = link_of(node, task)
    return {
        **({"url": link} if link else {}),
        "at": iso(node.now().wall_ms),
        "mesh": node.replica.name,
        "node": node.name or node.node_key.hex()[:8],
        "check": check,
        "severity": severity,
        "state": "raised",
        "found": redacted(node.replica, found),
        "remedy": remedy,
    }


def undelivered(channel: str, error: Exception) -> Log:
    """Return the log event of a failed delivery, without the address, which may be a secret."""
    fields = (("channel", channel.partition(":")[0]), ("error", f"{type(error).__name__}: {error}"))
    return Log("error", "alert.not_delivered", fields)


def note_outcome(node: Node, channel: str, error: Exception | None) -> None:
    """Record whether a channel works. Every member reads that, so it has nothing of the address."""
    notice = None
    kind = channel.partition(":")[0]
    if error is not None:
        cause = getattr(error, "reason", error)
        status = getattr(error, "code", None)
        number = getattr(cause, "errno", None) if isinstance(cause, ConnectionError) else None
        why = (
            f"status {status}"
            if status
            else os.strerror(number)
            if number
            else type(cause).__name__
        )
        notice = Notice(
            f"the last message to an alert channel ({kind}) was not delivered: {why}",
            _remedy_for_tls(cause)
            or f"correct that {kind} address there: mesh config set alerts ADDRESS",
        )
    with suppress(OSError):
        path = setup_notices.path_of(node.home.path, channel, CHANNELS)
        setup_notices.write(path, notice, node.now().wall_ms)


def _remedy_for_tls(cause: object) -> str | None:
    import ssl  # noqa: PLC0415 - slow to import

    from mesh.transport.certificates import missing_certificates  # noqa: PLC0415 - as above

    return missing_certificates() if isinstance(cause, ssl.SSLCertVerificationError) else None


def forget_others(node: Node, channels: Iterable[str]) -> None:
    """Forget the failures of channels that are no longer among *channels*."""
    home = node.home.path.absolute()
    kept = {setup_notices.path_of(home, channel, CHANNELS) for channel in channels}
    with suppress(OSError):
        for path in set((home / CHANNELS).glob("*")) - kept:
            path.unlink()


def deliver(channel: str, alert: dict[str, Any], mail_server: str) -> None:
    """
    Send one alert to the console, a file, an email address or a webhook.

    This blocks, so call it in a thread.

    Raises:
        OSError: The receiver did not accept the alert.
    """
    alert = {
        key: with_visible_direction(_UNPRINTABLE.sub(" ", text)) for key, text in alert.items()
    }
    if channel == CONSOLE:
        print(_summary(alert), file=sys.stderr, flush=True)  # noqa: T201 - the console channel
    elif channel.startswith(FILE):
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT
        with os.fdopen(os.open(channel.removeprefix(FILE), flags, 0o600), "a") as file:
            file.write(f"{json.dumps(alert, ensure_ascii=False)}\n")
    elif channel.startswith(MAIL):
        _send_mail(channel.removeprefix(MAIL), alert, mail_server)
    else:
        _post(channel, alert)


def _summary(alert: dict[str, Any]) -> str:
    if alert["state"] == "over":
        return f"over: {alert['found']}"
    link = f"\n{alert['url']}" if "url" in alert else ""
    if "details" in alert:
        # The link comes first, since some channels cut a message off.
        return f"{alert['found']}{link}\n{alert['details']}\n→ {alert['remedy']}"
    return f"{alert['severity'].upper()}: {alert['found']} — {alert['remedy']}{link}"


def webhook_body(url: str, alert: dict[str, Any]) -> tuple[str, bytes]:
    """Return the content type and body for *url*; by default for Slack, Mattermost and Discord."""
    # An alert may quote a task's text, which must not become a link or mention anybody.
    alert = {key: _MENTION.sub(rf"\g<0>{_BREAK}", text) for key, text in alert.items()}
    message = f"[{alert['mesh']}] {_summary(alert)}"
    body = alert | {
        "text": html.escape(message, quote=False),
        "content": message[:_DISCORD_CHARACTERS],
        "allowed_mentions": {"parse": []},
    }
    host = urlsplit(url).hostname or ""
    # With a template, ntfy reads JSON.
    if host.startswith("ntfy.") and not re.search("[?&](tpl|template)=", url):
        text = message.encode()[:_NTFY_BYTES].decode(errors="ignore")
        return "text/plain; charset=utf-8", text.encode()
    if host == "chat.googleapis.com":
        body = {"text": body["text"]}  # It refuses unknown keys.
    elif host.endswith(_TEAMS):
        # Unlike a TextBlock, a TextRun is not read as Markdown.
        block = {"type": "RichTextBlock", "inlines": [{"type": "TextRun", "text": message}]}
        card = {"type": "AdaptiveCard", "version": "1.2", "body": [block]}
        attachment = {"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
        body |= {"type": "message", "attachments": [attachment]}
    return "application/json", json.dumps(body, ensure_ascii=False).encode()


def _post(url: str, alert: dict[str, Any]) -> None:
    import http.client  # noqa: PLC0415 - slow to import
    import urllib.error  # noqa: PLC0415 - as above
    import urllib.request  # noqa: PLC0415 - as above

    kind, data = webhook_body(url, alert)
    # Discord rejects urllib's default user agent.
    headers = {"Content-Type": kind, "User-Agent": f"worknode-mesh/{VERSION}"}
    request = urllib.request.Request(url, data, headers)  # noqa: S310 - checked by `is_channel`

    class Redirects(urllib.request.HTTPRedirectHandler):
        def redirect_request(self, *_: object, **__: object) -> None:
            """Fail, since urllib would follow with a GET, and so lose the alert silently."""

    opener = urllib.request.build_opener(Redirects, proxy_handler(url))
    try:
        opener.open(request, timeout=TIMEOUT_S).close()
    except urllib.error.HTTPError as error:
        error.close()
        raise
    except http.client.HTTPException as error:
        # Its text may quote the address.
        raise OSError(f"no valid HTTP exchange: {type(error).__name__}") from None


def _send_mail(recipients: str, alert: dict[str, Any], server: str) -> None:
    import smtplib  # noqa: PLC0415 - slow to import
    import ssl  # noqa: PLC0415 - as above
    from email.message import EmailMessage  # noqa: PLC0415 - as above
    from email.utils import formatdate, make_msgid  # noqa: PLC0415 - as above

    sender = recipients.partition(",")[0].strip()
    message = EmailMessage()
    # The library decodes `=?…?=` in a header, and would write a line break that is hidden in it.
    subject = f"[{alert['mesh']}] {alert['found'][:150]}".replace("=?", "= ?")
    message["Subject"] = " ".join(subject.split())
    message["To"] = recipients
    message["From"] = f"worknode-mesh <{sender}>"
    message["Date"] = formatdate(localtime=True)
    domain = sender.rpartition("@")[2]
    # Mail programs show a repeated notice once.
    message["Message-ID"] = (
        f"<{alert['id']}@{domain}>" if "id" in alert else make_msgid(domain=domain)
    )
    # RFC 3834: suppresses out-of-office replies.
    message["Auto-Submitted"] = "auto-generated"
    text = f"{_summary(alert)}\n\nReported by {alert['node']} at {alert['at']}.\n"
    message.set_content(text, cte="quoted-printable")
    address = urlsplit(server if "://" in server else f"smtp://{server}")
    port = address.port or _SMTP_PORT
    # By default smtplib accepts any certificate, and would send the password to an impostor.
    tls = ssl.create_default_context()
    connect = partial(smtplib.SMTP_SSL, context=tls) if port == _SMTPS_PORT else smtplib.SMTP
    try:
        with connect(address.hostname or "localhost", port, timeout=TIMEOUT_S) as connection:
            if address.username:
                if port != _SMTPS_PORT:
                    connection.starttls(context=tls)
                connection.login(unquote(address.username), unquote(address.password or ""))
            connection.send_message(message)
    except smtplib.SMTPException as error:
        raise OSError(str(error)) from error
