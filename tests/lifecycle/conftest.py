"""Schedules with the same first steps sign the same entries and parse the same ids."""

import base64
from functools import lru_cache

import pytest

from capability import keys


@pytest.fixture(autouse=True)
def _cache_pure_functions(monkeypatch):
    for module, name in (keys, "crypto_sign"), (keys, "crypto_sign_open"), (base64, "b32decode"):
        monkeypatch.setattr(module, name, lru_cache(4_096)(getattr(module, name)))
