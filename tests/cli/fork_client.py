"""
Lets a shell start a process through the fork server: `fork_client.py ADDRESS PYTHON ARGUMENTS`.

This process stands in for the forked one: it passes signals on, ends as that one does, and takes
it along if it is killed. It uses the built-in modules, since their wrappers are slow to import.
"""

import _signal
import _socket
import os
import sys

SIGNALS = (_signal.SIGINT, _signal.SIGTERM, _signal.SIGHUP)


def main():
    # They wait until there is a process to pass them on to.
    _signal.pthread_sigmask(_signal.SIG_BLOCK, SIGNALS)
    address, *command = sys.argv[1:]
    umask = os.umask(0)
    request = {
        "command": command,
        "env": dict(os.environ),
        "cwd": os.getcwd(),  # noqa: PTH109 - pathlib is slow to import
        "umask": umask,
        "numbers": [0, 1, 2],
        "parent": os.getppid(),
    }
    connection = _socket.socket(_socket.AF_UNIX)
    connection.connect(address)
    namespaces = [os.open(f"/proc/self/ns/{kind}", os.O_RDONLY) for kind in ("net", "mnt")]
    packed = b"".join(it.to_bytes(4, sys.byteorder) for it in (*namespaces, 0, 1, 2))
    connection.sendmsg([b"s"], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, packed)])
    connection.sendall(ascii(request).encode() + b"\n")
    with open(connection.fileno(), "rb", closefd=False) as replies:
        pid = int(replies.readline())
        for number in SIGNALS:
            _signal.signal(number, lambda received, _: os.kill(pid, received))
        _signal.pthread_sigmask(_signal.SIG_UNBLOCK, SIGNALS)
        code = int(replies.readline())
    # A shell reports a death by a signal in the same way.
    os._exit(code if code >= 0 else 128 - code)


if __name__ == "__main__":
    main()
