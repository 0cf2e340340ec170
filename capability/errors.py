"""Exceptions of the capability package."""


class CapabilityError(Exception):
    """Base class of this package's exceptions."""


class FormError(CapabilityError):
    """Signed data is malformed, and was not applied. See docs/development/formats/log.md."""


class SignatureRefused(CapabilityError):
    """A signature does not verify against the public key of its supposed signer."""


class TicketError(CapabilityError):
    """A ticket is mistyped, truncated, of another version, or has invalid grants."""


class GrantRefused(CapabilityError):
    """A grant does not allow what was asked of it."""
