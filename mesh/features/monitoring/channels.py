"""Alert channels: the terminal, a file, a webhook or a mailbox."""

from __future__ import annotations

import html
import json
import os
import sys
from functools import partial
from typing import Any, Final
from urllib.parse import unquote, urlsplit

from mesh.operations.version import VERSION

#: Timeout for each step of a delivery.
TIMEOUT_S: Final = 10.0
_SMTP_PORT: Final = 25
_SMTPS_PORT: Final = 465
#: Discord rejects a longer `content`.
_DISCORD_CHARACTERS: Final = 2_000
CONSOLE: Final = "console"
FILE: Final = "file:"
MAIL: Final = "mailto:"
WEB: Final = ("http://", "https://")


def is_channel(text: str) -> bool:
    """Whether *text* is a valid destination for alerts: `console`, `file:`, `mailto:` or a URL."""
    if text.startswith(MAIL):
        return "@" in text
    is_file = text.startswith(FILE + "/")
    return text == CONSOLE or is_file or (text.startswith(WEB) and bool(urlsplit(text).hostname))


def deliver(channel: str, alert: dict[str, Any], mail_server: str) -> None:
    """
    Send one alert to the console, a file, an email address or a webhook.

    This blocks, so call it in a thread.

    Raises:
        OSError: The receiver did not accept the alert.
    """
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
    return f"{alert['severity'].upper()}: {alert['found']} — {alert['remedy']}"


def _post(url: str, alert: dict[str, Any]) -> None:
    """POST an alert to a webhook, with the JSON keys that Slack, Mattermost and Discord need."""
    import urllib.request  # noqa: PLC0415 - slow to import

    message = f"[{alert['mesh']}] {_summary(alert)}"
    # An alert may quote a task's title, which must not become a link or mention a whole channel.
    body = alert | {
        "text": html.escape(message, quote=False),
        "content": message[:_DISCORD_CHARACTERS],
        "allowed_mentions": {"parse": []},
    }
    # Discord rejects urllib's default user agent.
    headers = {"Content-Type": "application/json", "User-Agent": f"worknode-mesh/{VERSION}"}
    data = json.dumps(body, ensure_ascii=False).encode()
    request = urllib.request.Request(url, data, headers)  # noqa: S310 - checked by `is_channel`
    with urllib.request.urlopen(request, timeout=TIMEOUT_S):  # noqa: S310 - as above
        pass


def _send_mail(recipients: str, alert: dict[str, Any], server: str) -> None:
    import smtplib  # noqa: PLC0415 - slow to import
    import ssl  # noqa: PLC0415 - as above
    from email.message import EmailMessage  # noqa: PLC0415 - as above
    from email.utils import formatdate, make_msgid  # noqa: PLC0415 - as above

    sender = recipients.partition(",")[0].strip()
    message = EmailMessage()
    message["Subject"] = " ".join(f"[{alert['mesh']}] {alert['found'][:150]}".split())
    message["To"] = recipients
    message["From"] = f"worknode-mesh <{sender}>"
    message["Date"] = formatdate(localtime=True)
    message["Message-ID"] = make_msgid(domain=sender.rpartition("@")[2])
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
