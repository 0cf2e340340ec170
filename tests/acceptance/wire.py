"""
A slow cable: two TUN devices, between which each packet waits in a queue.

Usage: python wire.py SECONDS DEVICE DEVICE. It prints a line once both devices exist.
Devices whose names start with `tap` carry Ethernet frames, so they can be ports of a bridge.
"""

import fcntl
import os
import select
import struct
import sys
import time
from collections import deque
from contextlib import suppress

TUNSETIFF, IFF_TUN, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0001, 0x0002, 0x1000


def open_device(name):
    descriptor = os.open("/dev/net/tun", os.O_RDWR)
    kind = IFF_TAP if name.startswith("tap") else IFF_TUN
    fcntl.ioctl(descriptor, TUNSETIFF, struct.pack("16sH", name.encode(), kind | IFF_NO_PI))
    return descriptor


def main(delay_s, *names):
    first, second = map(open_device, names)
    other, queue = {first: second, second: first}, deque()
    print("ready", flush=True)
    while True:
        wait_s = max(0, queue[0][0] - time.monotonic()) if queue else None
        for device in select.select([first, second], [], [], wait_s)[0]:
            queue.append(
                (time.monotonic() + float(delay_s), other[device], os.read(device, 65_536))
            )
        while queue and queue[0][0] <= time.monotonic():
            # A device that is down loses its packets.
            with suppress(OSError):
                os.write(*queue.popleft()[1:])


if __name__ == "__main__":
    main(*sys.argv[1:])
