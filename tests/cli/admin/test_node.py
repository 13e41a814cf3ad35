"""The help of `node`."""

import re

import pytest

from paxoskv.node.config import load, settings


def test_the_help_has_every_setting_once_and_in_a_section(call):
    _, *parts = re.split(r"^(\w[\w ]*):$", call("node", "--help").out.decode(), flags=re.MULTILINE)
    flags = (re.findall(r"^  (?:-h, )?(--\S+(?: \S+)?)", text, re.MULTILINE) for text in parts[1::2])
    sections = dict(zip(parts[::2], flags, strict=True))
    assert sections.pop("Options") == ["--config PATH", "--help"]
    listed = [entry.split()[0] for entries in sections.values() for entry in entries]
    assert listed == [setting.flag for setting in settings().values()]
    assert "--listen-peer HOST:PORT" in sections["Addresses"]
    assert "--tls-key PATH" in sections["TLS"]
    assert "--scrub-s SECONDS" in sections["Disk"]


def test_the_commands_in_the_help_describe_one_cluster(call):
    text = call("node", "--help").out.decode()
    (members,) = re.findall(r"members=(\S+)", text)
    lines = re.findall(r"paxoskv node --node (\d) --dir (\w+) --cluster \$members --bootstrap &", text)
    nodes = [load({"node": node, "dir": directory, "cluster": members}, {}) for node, directory in lines]
    assert [node.node for node in nodes] == sorted(nodes[0].cluster) == [1, 2, 3]
    assert len({node.directory for node in nodes}) == 3


def test_the_help_names_bounds_and_defaults(call):
    text = " ".join(call("node", "--help").out.decode().split())
    assert "Maximum slots in flight (1 to 64; default: 16)." in text
    assert "(1 to 100 characters; default: paxoskv)." in text


@pytest.mark.parametrize(("name", "number"), [("leases_max", 50_000), ("sessions_max", 10_000)])
def test_a_limit_that_means_not_set_gets_a_warning_unless_it_is_inherited(call, monkeypatch, tmp_path, name, number):
    monkeypatch.setattr("paxoskv.cli.admin.node.node.run", lambda config, ports: 0)
    monkeypatch.setattr("paxoskv.cli.admin.node.join", lambda values, *_: {name: number, **values})
    words, flag = ("node", "--node", "1", "--dir", str(tmp_path), "--cluster", "1=127.0.0.1:1"), settings()[name].flag
    assert f"`paxoskv limit set {name} {number}`" in call(*words, flag, str(number)).err
    assert call(*words, flag, str(number - 1)).err == call(*words).err == ""
