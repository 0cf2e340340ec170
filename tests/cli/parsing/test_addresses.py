"""Parsing of network addresses."""

from __future__ import annotations

import click
import pytest

from cli.parsing.addresses import PEER


@pytest.mark.parametrize(
    ("text", "address"),
    [
        ("127.0.0.1:80", ("127.0.0.1", 80)),
        ("host.example:0", ("host.example", 0)),
        (":7340", ("0.0.0.0", 7340)),
        ("7340", ("0.0.0.0", 7340)),
        ("[::1]:65535", ("::1", 65535)),
    ],
)
def test_addresses_are_parsed(text: str, address: tuple[str, int]) -> None:
    assert PEER.convert(text, None, None) == address


@pytest.mark.parametrize("text", ["", "host", "host:", "host:x", "host:65536", "::1:80", "h:-1"])
def test_invalid_address_is_refused(text: str) -> None:
    with pytest.raises(click.BadParameter):
        PEER.convert(text, None, None)
