"""The list of revoked keys follows its file, and decides on handshakes."""

import ssl
from contextlib import suppress
from unittest.mock import Mock

import pytest

from paxoskv.cli.security.revocation import revoke
from paxoskv.net.tls import revoked_keys
from paxoskv.net.tls.contexts import KEY_IS_REVOKED, LiveServer, client_side, server_side
from paxoskv.net.tls.revoked_keys import RevokedKeys
from paxoskv.node.runtime.tls_revalidation import TlsConnections
from tests.certificates import CLIENT, Company
from tests.support import LOOPBACK


@pytest.fixture
def revoked(tmp_path):
    return RevokedKeys(revoke([Company(tmp_path).node().cert], tmp_path).file)


async def count_after(revoked, reloads):
    for _ in range(reloads):
        await revoked.reload()
    return revoked.summary()["count"]


async def test_a_missing_or_damaged_file_keeps_the_last_list_with_one_warning(revoked, caplog):
    revoked.file.write_text(revoked.file.read_text()[:-60])
    assert await count_after(revoked, 4) == 1
    revoked.file.unlink()
    assert await count_after(revoked, 4) == 1
    damaged, missing = (one.reason for one in caplog.records if "keeping the last one" in one.message)
    assert ("is damaged" in damaged, "No such file" in missing) == (True, True)
    revoked.file.touch()
    assert (await count_after(revoked, 2), revoked.problem) == (0, "")


async def test_a_file_that_is_moved_away_and_back_is_no_problem_any_more(revoked, tmp_path):
    moved = revoked.file.rename(tmp_path / "moved")
    await count_after(revoked, 2)
    moved.rename(revoked.file)
    assert (await count_after(revoked, 2), revoked.problem) == (1, "")


async def test_a_file_that_a_copy_has_just_emptied_admits_nobody(revoked, monkeypatch):
    whole = revoked.file.read_text()
    revoked.file.write_text("")
    assert await count_after(revoked, 1) == 1
    revoked.file.write_text(whole * 2)
    monkeypatch.setattr(revoked_keys, "read_file", lambda file: file.write_text("") or b"")
    assert await count_after(revoked, 2) == 1


def test_a_key_that_cannot_be_read_is_refused_only_if_some_key_is_revoked(revoked):
    assert (revoked.lists(b"\x30\x80"), RevokedKeys(None).lists(b"\x30\x80")) == (True, False)


async def test_an_earlier_handshake_is_neither_resumed_nor_tracked_after_a_revocation(revoked, tmp_path):
    company, failures = Company(tmp_path), []
    ana, context = company.issue("ana", "CN=ana", CLIENT), server_side(company.node())
    server, client = LiveServer(lambda: context, b"", failures.append, revoked.check, b"no"), client_side(ana)
    client.maximum_version = ssl.TLSVersion.TLSv1_2

    def connect(session):
        to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
        dialling = client.wrap_bio(to_client, to_server, server_hostname=LOOPBACK, session=session)
        serving = server.wrap_bio(to_server, to_client, server_side=True)
        for side in (dialling, serving, dialling, serving, dialling):
            with suppress(ssl.SSLWantReadError):
                side.do_handshake()
        return dialling, serving

    first, served = connect(None)
    revoke([ana.cert], tmp_path)
    await count_after(revoked, 2)
    resumed, _ = connect(first.session)
    assert (resumed.session_reused, resumed.read(), failures) == (True, b"no", [KEY_IS_REVOKED])

    late = Mock(is_closing=lambda: False, get_extra_info={"ssl_object": served, "peercert": served.getpeercert()}.get)
    TlsConnections([context]).add(late)
    late.abort.assert_called_once()
