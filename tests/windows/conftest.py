"""The tour's clusters. Their three nodes run on this system, whichever Python the clients use."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

import pytest

import paxoskv
from paxoskv.cli.local import directory_layout
from scripts import cluster as clusters
from tests.support import PortLease
from tests.windows.laptop import PATIENCE_S, PIPES, PYTHON, WINDOWS_PYTHON, Laptop

PASSWORD = "größe-correct-horse"


@pytest.fixture(scope="package")
def wine():
    """Keep one program running. Else Wine would start its services for each, and they would keep its pipes open."""
    with subprocess.Popen([PYTHON, "-uc", "import sys; print(sys.platform); sys.stdin.read()"], **PIPES) as idle:
        system = idle.stdout.readline().strip()
        assert system == b"win32" or not WINDOWS_PYTHON, f"{PYTHON} starts no Windows Python: it printed {system}"
        yield
        idle.communicate(timeout=PATIENCE_S)


@contextmanager
def three_nodes(folders, *flags):
    ports = PortLease()
    try:
        with clusters.cluster(folders.mktemp("tour"), *flags, base_port=ports.base(3)) as cluster:
            yield cluster
    finally:
        ports.release()


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    with three_nodes(tmp_path_factory) as cluster:
        cluster.variables = {"PAXOSKV_ENDPOINTS": cluster.endpoints}
        cluster.connect = lambda: paxoskv.sync.connect(cluster.endpoints, timeout_s=60)
        yield cluster


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """A cluster that demands TLS, and a password of the laptop's user."""
    with three_nodes(tmp_path_factory, "--tls") as cluster:
        ca, cert, key, *_ = directory_layout.read(cluster.directory).access
        files = {"PAXOSKV_ENDPOINTS": cluster.endpoints, "PAXOSKV_CA": ca, "PAXOSKV_CERT": cert, "PAXOSKV_KEY": key}
        for line in ("add admin --no-password", "add ana", "grant admin admin", "grant ana admin", "enforce on"):
            clusters.paxoskv("user", *line.split(), "--timeout=60", env=files | {"PAXOSKV_NEW_PASSWORD": PASSWORD})
        certificates = Path(ca).parent
        clusters.paxoskv("certs", "client", "laptop", f"--dir={certificates}")  # It names no user.
        cluster.variables = files | {
            "PAXOSKV_CERT": str(certificates / "client-laptop.pem"),
            "PAXOSKV_KEY": str(certificates / "client-laptop.key"),
            "PAXOSKV_USER": "ana",
            "PAXOSKV_PASSWORD": PASSWORD,
        }
        context = paxoskv.tls_context(ca=ca, cert=cert, key=key)
        cluster.connect = lambda: paxoskv.sync.connect(cluster.endpoints, timeout_s=60, ssl=context)
        yield cluster


@pytest.fixture
def cluster(request):
    """The plain cluster, unless the test has a parameter of this name."""
    return request.getfixturevalue(getattr(request, "param", "plain"))


@pytest.fixture
def laptop(wine, cluster, tmp_path):
    directory = tmp_path / "Ana's größe #1"
    directory.mkdir()
    return Laptop(directory, cluster.variables)


@pytest.fixture
def kv(cluster):
    """A client on the side of the nodes."""
    with cluster.connect() as client:
        yield client
