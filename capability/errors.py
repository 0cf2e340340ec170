"""Exceptions of the capability package."""


class CapabilityError(Exception):
    """Base class of this package's exceptions."""


class FormError(CapabilityError):
    """The bytes do not follow docs/internals/formats/log.md; nothing was applied."""


class SignatureRefused(CapabilityError):
    """A signature is not valid for the key that it claims."""


class TicketError(CapabilityError):
    """A ticket is mistyped, truncated, of another version, or has an invalid grant chain."""
