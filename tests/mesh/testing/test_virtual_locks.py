"""`threading.Lock` in virtual time, as the class that it is from Python 3.13."""

import threading

from mesh.testing.virtual.patches import virtual_time


def test_a_lock_from_before_the_block_is_a_lock():
    older = threading.Lock()
    with virtual_time(1):
        values = (older, threading.Lock(), threading.RLock(), object())
        assert [isinstance(it, threading.Lock) for it in values] == [True, True, False, False]
