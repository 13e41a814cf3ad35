"""The help of `node`."""

import re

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
