"""Membership: status, invite, approve, leave, recover and upgrade."""
