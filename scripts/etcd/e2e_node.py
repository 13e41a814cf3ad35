"""Run a paxoskv node with the command line of etcd, as far as etcd's end-to-end tests use it.

Flags that paxoskv has no setting for are ignored. paxoskv has one switch for TLS, which follows the client URL here:
a test that encrypts only the traffic between peers runs without TLS.
"""

from __future__ import annotations

import argparse
import os
import runpy
import socket
import sys
import threading
from contextlib import suppress
from urllib.parse import urlsplit


def node_flags(arguments: list[str]) -> list[str]:
    """Translate the folder of certificates and etcd's flags into those of `paxoskv node`."""
    parser = argparse.ArgumentParser(allow_abbrev=False)
    for name in ("certificates", "--name", "--data-dir", "--listen-client-urls", "--initial-cluster"):
        parser.add_argument(name)
    parser.add_argument("--trusted-ca-file")
    parser.add_argument("--client-cert-auth", action="store_true")
    given, _ = parser.parse_known_args(arguments)
    peers = dict(member.split("=") for member in given.initial_cluster.split(","))
    url = urlsplit(given.listen_client_urls)
    settings = {
        "node": list(peers).index(given.name) + 1,
        "dir": given.data_dir,
        "cluster": ",".join(f"{node}=127.0.0.1:{urlsplit(peer).port}" for node, peer in enumerate(peers.values(), 1)),
        "listen-http": url.netloc,
        "listen-client": f"127.0.0.1:{url.port + 3}",  # the tests leave five ports to each node
    }
    if url.scheme == "https":
        files = {"cert": "node-any.pem", "key": "node-any.key", "ca": "ca.pem"}
        settings |= {f"tls-{name}": f"{given.certificates}/{file}" for name, file in files.items()}
        settings["tls-client-ca"] = given.trusted_ca_file or settings["tls-ca"]
        settings["tls-client-auth"] = "required" if given.client_cert_auth else "optional"
    flags = [f"--{name}={value}" for name, value in settings.items()]
    return flags if os.path.exists(given.data_dir) else [*flags, "--bootstrap"]


def attend(notices: socket.socket) -> None:
    """Print the lines that the test waits for when the node is ready. End the node if the test dies."""
    while b"READY=1" not in notices.recv(4096):
        pass
    os.write(1, b"enabled capabilities for version\npublished\n")
    with suppress(OSError):  # the terminal is closed
        os.read(0, 1)
    os._exit(1)


def main() -> None:
    """Run the node in this process, because the tests stop it with SIGKILL."""
    address = f"paxoskv-e2e-{os.getpid()}"
    notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    notices.bind(f"\0{address}")
    os.environ["NOTIFY_SOCKET"] = f"@{address}"
    threading.Thread(target=attend, args=(notices,), daemon=True).start()
    sys.argv[1:] = ["node", *node_flags(sys.argv[1:])]
    runpy.run_module("paxoskv", run_name="__main__")


if __name__ == "__main__":
    main()
