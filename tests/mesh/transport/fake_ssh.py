"""
A stand-in for `ssh`, whose host is the folder $FAKE_SSH.

A port there is a link to a Unix socket. The file `refuse` makes logins fail with its text, and
`calls` lists every run. `config` has further output for `-G`. Without options, it is a dial
command for the loopback port named last.
"""

import os
import select
import socket
import sys
import time
from itertools import pairwise
from pathlib import Path


def carry(connection):
    while True:
        if 0 in select.select([0, connection], [], [])[0]:
            connection.sendall(data := os.read(0, 65536))
        else:
            sys.stdout.buffer.write(data := connection.recv(65536))
            sys.stdout.flush()
        if not data:
            return


def main(words):
    os.chdir(os.environ["FAKE_SSH"])
    with Path("calls").open("a") as calls:
        print(*words, file=calls)
    value = dict(pairwise(words))
    if "-G" in words:
        config = Path("config").read_text() if Path("config").exists() else ""
        if "forkafterauthentication yes" in config and "-N" not in words:  # As OpenSSH 9.2 does.
            sys.exit("Cannot fork into background without a command to execute.")
        print("hostname", "relay.test" if words[-1] == "alias" else words[-1])
        print(config)
    elif "-N" in words:
        if Path("refuse").exists():
            sys.exit(Path("refuse").read_text())
        Path(value["-S"]).touch()
        time.sleep(600)
    elif "-W" in words:
        connection = socket.socket(socket.AF_UNIX)
        if connection.connect_ex(value["-W"].split(":")[1]):
            sys.exit("Session open refused by peer")
        carry(connection)
    elif "-O" in words:
        _, port, path = value["-R"].split(":")
        if value["-O"] == "forward" and Path(port).exists():
            sys.exit(255)
        Path(port).unlink(missing_ok=True)
        if value["-O"] == "forward":
            Path(port).symlink_to(path)
    else:
        carry(socket.create_connection(("127.0.0.1", int(words[-1]))))


main(sys.argv[1:])
