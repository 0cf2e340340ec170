"""
The first program in a cell: `python -IS launcher.py SOCKET ADDRESSES COMMAND…`.

Only a process inside the cell's network can listen there. This one opens the proxy's ports, hands
them to the worker through SOCKET, and becomes the command. It imports nothing that takes time.
Under a tool that changes variables, `CELL` has the folder, command and environment instead.
"""

import _signal  # type: ignore[import-not-found]
import _socket
import os
import sys

CELL = "MESH_CELL"


def main() -> None:
    path, addresses, *command = sys.argv[1:]
    for address in addresses.split():
        host, _, port = address.rpartition(":")
        listener = _socket.socket(_socket.AF_INET6 if ":" in host else _socket.AF_INET)
        listener.bind((host, int(port)))
        listener.listen(_socket.SOMAXCONN)
        worker = _socket.socket(_socket.AF_UNIX)
        worker.connect(path)
        handle = listener.fileno().to_bytes(4, sys.byteorder)
        worker.sendmsg([b"."], [(_socket.SOL_SOCKET, _socket.SCM_RIGHTS, handle)])
    # Python ignores the last two, and bubblewrap was made to ignore the first.
    for number in (_signal.SIGTERM, _signal.SIGPIPE, _signal.SIGXFSZ):
        _signal.signal(number, _signal.SIG_DFL)
    environment = dict(os.environ)
    if CELL in environment:
        import json  # noqa: PLC0415 - see above

        folder, command, environment = json.loads(os.environ[CELL])
        environment["MESH_WORKER"] = os.environ.get("MESH_WORKER", "")
        os.chdir(folder)
    try:
        os.execvpe(command[0], command, environment)  # noqa: S606 - the user's own command
    except OSError as error:
        hint = "show it to the sandbox: git config --add mesh.allowRead PATH"
        sys.stderr.write(f"{command[0]} cannot be started: {error.strerror}; {hint}\n")
        sys.exit(127 if isinstance(error, FileNotFoundError) else 126)


if __name__ == "__main__":
    main()
