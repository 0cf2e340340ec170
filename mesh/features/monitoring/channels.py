"""Where alerts go: the terminal, a file, a web address, a mailbox."""

from __future__ import annotations

import json
import os
import sys
from functools import partial
from typing import Any, Final
from urllib.parse import unquote, urlsplit

#: Whoever takes an alert must have taken it within this time.
DELIVER_S: Final = 10.0
_SMTP_PORT: Final = 25
_SMTPS_PORT: Final = 465
CONSOLE: Final = "console"
FILE: Final = "file:"
MAIL: Final = "mailto:"
WEB: Final = ("http://", "https://")


def is_channel(text: str) -> bool:
    """Whether *text* names a way that there is."""
    if text.startswith(MAIL):
        return "@" in text
    is_file = text.startswith(FILE + "/")
    return text == CONSOLE or is_file or (text.startswith(WEB) and bool(urlsplit(text).hostname))


def deliver(channel: str, told: dict[str, Any], mail_server: str) -> None:
    """
    Hand one alert over. Blocks for `DELIVER_S` at most for each step; for a thread.

    Raises:
        OSError: It was not taken.
    """
    line = json.dumps(told, ensure_ascii=False)
    if channel == CONSOLE:
        print(in_words(told), file=sys.stderr, flush=True)  # noqa: T201 - that is what it is
    elif channel.startswith(FILE):
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT
        with os.fdopen(os.open(channel.removeprefix(FILE), flags, 0o600), "a") as file:
            file.write(f"{line}\n")
    elif channel.startswith(MAIL):
        _mail(channel.removeprefix(MAIL), told, mail_server)
    else:
        import urllib.request  # noqa: PLC0415 - no start waits for it

        request = urllib.request.Request(  # noqa: S310 - `is_channel` lets only the web through
            channel, line.encode(), {"Content-Type": "application/json"}
        )
        with urllib.request.urlopen(request, timeout=DELIVER_S):  # noqa: S310 - as above
            pass


def in_words(told: dict[str, Any]) -> str:
    """One line for people."""
    if told["state"] == "over":
        return f"over: {told['found']}"
    return f"{told['severity'].upper()}: {told['found']} — {told['remedy']}"


def _mail(whom: str, told: dict[str, Any], server: str) -> None:
    import smtplib  # noqa: PLC0415 - no start waits for it
    import ssl  # noqa: PLC0415 - as above
    from email.message import EmailMessage  # noqa: PLC0415 - as above

    letter = EmailMessage()
    letter["Subject"] = f"[{told['mesh']}] {' '.join(told['found'].split())[:150]}"
    letter["To"] = whom
    letter["From"] = f"worknode-mesh <{whom}>"
    letter.set_content(f"{in_words(told)}\n\nat {told['at']}, said by {told['node']}\n")
    place = urlsplit(server if "://" in server else f"smtp://{server}")
    port = place.port or _SMTP_PORT
    # By itself smtplib believes any certificate, and would hand the password to anybody.
    trust = ssl.create_default_context()
    make = partial(smtplib.SMTP_SSL, context=trust) if port == _SMTPS_PORT else smtplib.SMTP
    try:
        with make(place.hostname or "localhost", port, timeout=DELIVER_S) as connection:
            if place.username:
                if port != _SMTPS_PORT:
                    connection.starttls(context=trust)
                connection.login(unquote(place.username), unquote(place.password or ""))
            connection.send_message(letter)
    except smtplib.SMTPException as error:
        raise OSError(str(error)) from error
