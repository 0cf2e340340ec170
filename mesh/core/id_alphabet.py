"""The characters of an item's id, in the order of their values: lower-case base32."""

from typing import Final

ID_ALPHABET: Final = "abcdefghijklmnopqrstuvwxyz234567"
