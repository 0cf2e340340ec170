"""How a worker tells a signal that is sent twice from a second Ctrl-C."""

import signal
import threading
from types import SimpleNamespace

import pytest

from cli.commands import work


@pytest.mark.parametrize(("third_after_s", "kills"), [(0.5, []), (5, [signal.SIGTERM])])
def test_a_signal_inside_the_handler_of_the_first_does_not_kill(monkeypatch, third_after_s, kills):
    """Slurm signals a whole job, and the job's script passes its own signal on at once."""
    send = signal.raise_signal
    pending = [signal.SIGTERM]
    now_s = 1_000.0
    raised = []

    def interrupted_clock():
        if pending:
            send(pending.pop())
        return now_s

    monkeypatch.setattr(work, "time", SimpleNamespace(monotonic=interrupted_clock))
    monkeypatch.setattr(signal, "raise_signal", raised.append)
    stopping = threading.Event()
    with work.stop_signals(stopping):
        send(signal.SIGTERM)
        assert stopping.is_set() and not pending and not raised
        now_s += third_after_s
        send(signal.SIGTERM)
    assert raised == kills
