"""`paxoskv certs revoke` adds to the list, and never loses an entry."""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from paxoskv.cli.common.failures import DONE, USAGE
from paxoskv.cli.security.revocation import LIST_NAME, revoke
from paxoskv.net.tls.revoked_keys import read_list
from tests.certificates import CLIENT, Company


@pytest.fixture
def pki(certs, tmp_path, monkeypatch):
    for words in ["init"], ["client", "ana"], ["client", "bob"]:
        certs(*words)
    monkeypatch.chdir(tmp_path / "pki")
    return tmp_path / "pki"


def test_a_key_is_listed_once_and_other_commands_warn_of_it(certs, pki):
    (pki / LIST_NAME).write_bytes(b"# caf\xe9")
    (pki / LIST_NAME).chmod(0o640)
    assert certs("revoke", "client-ana.pem") == (DONE, {"file": str(pki / LIST_NAME), "added": 1, "count": 1})
    for command in "renew", "show":
        assert certs(command)[0] == DONE
        assert ("client-ana.pem is revoked" in certs.warnings, "bob" in certs.warnings) == (True, False)
    assert certs("revoke", "client-ana.pem", "client-bob.pem")[1]["added"] == 1
    assert (pki / LIST_NAME).read_bytes().startswith(b"# caf\xe9\n# 'client-ana.pem', revoked on ")
    assert (len(read_list(pki / LIST_NAME)), (pki / LIST_NAME).stat().st_mode & 0o777) == (2, 0o640)


@pytest.mark.parametrize(
    ("file", "words"),
    [("ca.pem", "a CA, which cannot"), ("ca.key", "not an intact"), ("ana", "No such file"), ("torn", "not an intact")],
)
def test_one_wrong_file_revokes_nothing(certs, pki, file, words):
    lines = (pki / "ca.pem").read_text().splitlines(keepends=True)
    (pki / "torn").write_text("".join(lines[:3] + lines[4:]))
    code, document = certs("revoke", "client-ana.pem", file)
    assert (code, words in document["error"], (pki / LIST_NAME).exists()) == (USAGE, True, False)


def test_a_damaged_list_is_left_alone_and_stops_no_renewal(certs, pki):
    (pki / LIST_NAME).write_text("torn")
    assert (certs("revoke", "client-ana.pem")[0], (pki / LIST_NAME).read_text()) == (USAGE, "torn")
    assert (certs("renew")[0], "is damaged at line 1" in certs.warnings) == (DONE, True)


def test_a_mistyped_directory_begins_no_second_list(certs, tmp_path):
    assert "--dir" in certs("revoke", str(Company(tmp_path).node().cert))[1]["error"]


def test_concurrent_commands_keep_all_keys_but_not_that_of_an_intermediate(tmp_path):
    company = Company(tmp_path)
    company.issue("middle", "O=middle")
    files = [company.issue(name, f"CN={name}", CLIENT, by="middle", chain=["middle"]).cert for name in "abcdef"]
    with ThreadPoolExecutor(len(files)) as pool:
        assert sorted(pool.map(lambda file: revoke([file], tmp_path).total, files)) == [1, 2, 3, 4, 5, 6]


def test_the_list_is_written_and_read_without_cryptography(pki):
    revoke([pki / "client-bob.pem"], pki)
    code = "import sys; sys.modules['cryptography'] = None; from paxoskv.cli.app import run; run(sys.argv[1:])"
    command = [sys.executable, "-c", code, "certs", "revoke", "client-ana.pem", "--dir", "."]
    assert "2 (1 new)" in subprocess.run(command, capture_output=True, text=True, timeout=120, check=True).stdout
