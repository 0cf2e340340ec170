"""A value's way from a sender to a receiver, without a node."""

import json

from mesh.api.sdk.typed.converter import Converter, Role


def arrival(kind, value, role=Role.INPUT, *, receiver=None):
    """Return what a receiver gets. It has a converter of its own, by default for *kind* too."""
    sender = Converter(kind, role)
    is_step = role in {Role.STEP, Role.CONVERSION}
    packed = sender.pack_step(value, "it")[0] if is_step else sender.pack(value, "it")
    return Converter(receiver or kind, role).unpack(json.loads(packed.text), packed.details, "it")


def loaded(kind, text, role=Role.INPUT, details=""):
    """Return the value of JSON that another program, or an earlier release, has stored."""
    return Converter(kind, role).unpack(json.loads(text), details, "it")
