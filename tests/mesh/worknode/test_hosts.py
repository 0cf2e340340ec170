"""The stored text of a list of hosts, which any admin's node may have written."""

from hypothesis import given
from hypothesis import strategies as st

from mesh.worknode.swarms.hosts import Host, Hosts

KEYS = st.binary(min_size=32, max_size=32)
HOSTS = st.lists(st.builds(Host.of, st.text(), KEYS), min_size=1, unique_by=lambda it: it.key_start)


@given(HOSTS)
def test_a_list_with_any_names_is_read_as_it_was_written(hosts):
    assert Hosts.read(Hosts(tuple(hosts)).text()) == Hosts(tuple(hosts))


@given(HOSTS)
def test_a_host_that_is_listed_twice_counts_once(hosts):
    assert Hosts.read(Hosts((*hosts, *hosts)).text()) == Hosts(tuple(hosts))


@given(HOSTS, st.text().filter(lambda text: "@" not in text))
def test_one_unreadable_host_makes_the_whole_list_unreadable(hosts, text):
    assert Hosts.read(f"{Hosts(tuple(hosts)).text()},{text}") is None
