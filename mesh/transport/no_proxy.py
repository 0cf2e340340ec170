"""Which hosts are reached without a proxy. Every connection of the mesh follows this one rule."""

from __future__ import annotations

import ipaddress
import os
from collections.abc import Mapping
from contextlib import suppress
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from mesh.core.addresses import is_local, text_of

if TYPE_CHECKING:
    from urllib.request import ProxyHandler


def is_exempt(target: tuple[str, int], environment: Mapping[str, str] = os.environ) -> bool:
    """Whether *target* is on this machine, or `NO_PROXY` covers it."""
    rules = environment.get("no_proxy") or environment.get("NO_PROXY", "")
    return is_local(target) or any(
        _matches(rule, target) for rule in rules.lower().replace(",", " ").split()
    )


def proxy_handler(url: str) -> ProxyHandler:
    """Return urllib's handler of proxies for *url*. By itself, urllib knows no networks."""
    from urllib.request import ProxyHandler  # noqa: PLC0415 - 20 ms to import

    parts = urlsplit(url)
    target = parts.hostname or "", parts.port or (443 if parts.scheme == "https" else 80)
    return ProxyHandler({}) if is_exempt(target) else ProxyHandler()


def _matches(rule: str, target: tuple[str, int]) -> bool:
    """Whether a rule of `NO_PROXY` covers *target*: `*`, a network, or a domain and maybe port."""
    host = target[0].lower()
    with suppress(ValueError):
        return ipaddress.ip_address(host) in ipaddress.ip_network(rule.strip("[]"), strict=False)
    domain = rule.removeprefix("*").removeprefix(".")
    names = (host, text_of((host, target[1])))
    return rule == "*" or any(name == domain or name.endswith(f".{domain}") for name in names)
