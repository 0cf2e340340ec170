"""The codec is thread-safe, even if the environment asks for pure-Python msgpack."""

import os
import subprocess
import sys

import pytest

CODE = """
import sys
from concurrent.futures import ThreadPoolExecutor
from crdt import CodecError, decode, encode

def wrong(n):
    found = 0
    for i in range(2_000):
        value = (n, i, "x" * n)
        try:
            encode((n, object()))
        except CodecError:
            pass
        found += decode(encode(value), size_max=99) != value
    return found

sys.setswitchinterval(1e-6)
with ThreadPoolExecutor(4) as pool:
    print(sum(pool.map(wrong, range(4))))
"""


@pytest.mark.parametrize("pure", ["", "1"])
def test_threads_do_not_get_each_others_bytes(pure: str) -> None:
    environment = {**os.environ, "MSGPACK_PUREPYTHON": pure, "PYTHONPATH": "."}
    run = subprocess.run(
        [sys.executable, "-c", CODE], env=environment, capture_output=True, text=True, check=False
    )
    assert run.stdout == "0\n", run.stderr
