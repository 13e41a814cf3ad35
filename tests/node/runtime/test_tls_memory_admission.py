"""Which TLS connections a port takes when memory is tight (H7)."""

import asyncio
import socket
import ssl
from contextlib import closing

import pytest

from paxoskv.net.tls import read_size
from paxoskv.net.tls.contexts import Files
from paxoskv.node.runtime import memory, tls_memory_admission
from paxoskv.node.runtime.certificate_reload import Credentials, TlsSettings
from paxoskv.node.runtime.memory import Gauge, Limit
from paxoskv.node.runtime.tls_memory_admission import (
    CONNECTION_BYTES,
    RECEIVER_BYTES,
    SPARE_PLACES,
    TURN_S,
    UPLOADER_BYTES,
    Admission,
    reserved_bytes,
)
from tests.certificates import Certificates
from tests.support import LOOPBACK


class Connection:
    def __init__(self):
        self.number, self.shut = 3, None

    def fileno(self):
        return self.number

    def shutdown(self, how):
        self.shut = how


class Port:
    """Its own gauge. Each connection beyond the most so far takes memory, which never comes back."""

    limits_resident = False

    def __init__(self):
        self.room_bytes, self.now_s, self.open, self.most = reserved_bytes(False) + 100 * CONNECTION_BYTES, 0, [], 0
        self._admission = Admission(self, lambda: self.now_s)

    def spare_bytes(self, wanted_bytes):
        return self.room_bytes - self.most * CONNECTION_BYTES

    def admitted_of(self, count):
        before = len(self.open)
        for _ in range(count):
            if self._admission.admits(connection := Connection()):
                self.open.append(connection)
                self.most = max(self.most, len(self.open))
        return len(self.open) - before

    def close(self, count):
        for _ in range(count):
            self.open.pop().number = -1


@pytest.fixture
def port(monkeypatch):
    monkeypatch.setattr(tls_memory_admission, "HTTP_SERVER_BYTES", 0)
    return Port()


def test_connections_are_refused_while_the_other_port_and_a_value_still_fit(port, caplog):
    assert port.admitted_of(1000) == 100 + SPARE_PLACES
    assert port.spare_bytes(0) > SPARE_PLACES * CONNECTION_BYTES + (1 << 20)
    assert caplog.records[0].reason == "this node has no memory for more TLS connections"


@pytest.mark.parametrize(("field", "admitted"), [("RssAnon", 1000), ("VmData", SPARE_PLACES)])
def test_a_container_is_not_charged_for_buffers_that_are_not_resident(monkeypatch, field, admitted):
    gauge = Gauge([Limit(1 << 40, "the machine", "RssAnon"), Limit(100 << 20, "the tightest", field)])
    monkeypatch.setattr(gauge, "spare_bytes", lambda wanted_bytes: (20 << 20) + (512 << 10))
    assert sum(map(Admission(gauge, lambda: 0).admits, [Connection() for _ in range(1000)])) == admitted


@pytest.mark.parametrize(("has_short_reads", "upload_bytes"), [(True, RECEIVER_BYTES), (False, UPLOADER_BYTES)])
async def test_both_ports_keep_room_for_every_upload(tmp_path, monkeypatch, has_short_reads, upload_bytes):
    """The first 3 connections of each port have long reads."""
    room_bytes = reserved_bytes(False) + 6 * UPLOADER_BYTES + (10 + 2 * SPARE_PLACES - 6) * upload_bytes
    monkeypatch.setattr(memory, "safe_quota", lambda limit_bytes: 4 * 3 * UPLOADER_BYTES)
    monkeypatch.setattr(tls_memory_admission, "reserved_bytes", lambda is_resident: reserved_bytes(False))
    monkeypatch.setattr(tls_memory_admission, "TURN_S", float("inf"))
    monkeypatch.setattr(Gauge, "spare_bytes", lambda gauge, wanted_bytes=0: room_bytes)
    if not has_short_reads:
        monkeypatch.setattr(read_size, "is_supported", lambda **timeouts: False)
    place = Certificates(tmp_path).good
    files = Files(place / "ca.pem", place / "node-1.pem", place / "node-1.key")
    credentials = Credentials(TlsSettings(1, files, files, ssl.CERT_REQUIRED, LOOPBACK))

    def serve(whom):
        return closing(credentials.serve(whom, b"", socket.create_server((LOOPBACK, 0)), asyncio.Protocol, 1))

    connections = [Connection() for _ in range(500)]
    with serve("clients") as first, serve("probes") as second:
        assert [sum(map(one._admits, connections)) for one in (first, second)] == [10 + SPARE_PLACES, SPARE_PLACES]
        assert not first._may_grow()


def test_clients_that_come_back_reuse_the_memory_and_take_no_more(port):
    port.admitted_of(1000)
    for count in (5, 50, 100 + SPARE_PLACES):
        port.close(count)
        assert port.admitted_of(1000) == count


def test_a_full_store_has_spare_places_beside_the_clients_that_it_had(port):
    port.admitted_of(100)
    port.close(50)
    port.room_bytes = 0
    assert port.admitted_of(1000) == SPARE_PLACES


def test_only_a_spare_place_is_taken_away_and_only_after_its_turn(port):
    port.admitted_of(1000)
    port.now_s = TURN_S
    assert port.admitted_of(1) == 1
    assert {at: one.shut for at, one in enumerate(port.open) if one.shut} == {100: socket.SHUT_RDWR}
    assert port.admitted_of(1000) == SPARE_PLACES - 1
