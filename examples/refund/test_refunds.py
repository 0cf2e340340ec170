"""Interrupt the handler before each of its steps, and let each step fail once: `pytest`."""

from refunds import PAYMENTS, refund

from mesh.testing import rehearsals

COMPLAINT = {"order": 17, "complaint": "It has arrived broken"}


def test_a_yes_pays_once() -> None:
    for rehearsal in rehearsals(refund, input=COMPLAINT, answer="yes", error=ConnectionError):
        PAYMENTS.clear()
        assert rehearsal.run() == "refunded"
        assert list(PAYMENTS.values()) == [30], rehearsal


def test_a_no_pays_nothing() -> None:
    for rehearsal in rehearsals(refund, input=COMPLAINT, answer="no"):
        PAYMENTS.clear()
        assert rehearsal.run() == "declined"
        assert PAYMENTS == {}, rehearsal
