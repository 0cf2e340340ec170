"""A Python node listens where it did before, so that members behind NAT find it again."""

import socket

import mesh

ANY_PORT = [("127.0.0.1", 0)]


def test_restarted_program_takes_its_port_again_if_that_is_free(tmp_path):
    def address():
        with mesh.init(home=tmp_path / "hub", listen=ANY_PORT, mdns=False) as m:
            return m.ask("status")["listen"][0]

    first = address()
    assert address() == first
    with socket.create_server(("127.0.0.1", int(first.rpartition(":")[2]))):
        second = address()
    assert first != second == address()
