"""etcd's own end-to-end tests, from Debian's sources. Each starts nodes and drives them with etcdctl or curl."""

from __future__ import annotations

import json
import shlex
import shutil
import sys
from pathlib import Path

from scripts.cluster import paxoskv
from scripts.etcd.run import Outcomes, Run
from scripts.etcd.tools import HERE, compile_go, etcd_source, output, program, write_script

V3_TESTS = "^Test(CtlV3|V3)"
"""The others test the v2 API, and the flags, files and proxies of the program etcd."""
CHANGES = {
    # The second cluster moves into the range of ports that all other tests use.
    "ctl_v3_make_mirror_test.go": ("basePort = 10000", "basePort = 20040"),
    # A test adds 100 users. paxoskv spends about a third of a second on each password, on purpose.
    "ctl_v3_auth_no_proxy_test.go": ("60 * time.Second", "240 * time.Second"),
}


def suite(run: Run) -> Outcomes:
    """Run each test in a process of its own, so that one that hangs or panics does not end the others."""
    program("curl", "curl")
    (run.directory / "etcdctl").symlink_to(program("etcdctl", "etcd-client"))
    tests = _compile(run.directory)
    certificates = run.directory / "certs"
    shutil.copytree(etcd_source() / "integration/fixtures", certificates)
    if run.server == "etcd":
        (run.directory / "etcd").symlink_to(program("etcd", "etcd-server"))
    else:
        _certify_nodes(certificates)
        node = shlex.join([sys.executable, str(HERE / "e2e_node.py"), str(certificates)])
        write_script(run.directory / "etcd", f'exec {node} "$@"')
    options = [f"-bin-dir={run.directory}", f"-cert-dir={certificates}", "-test.v"]
    outcomes: Outcomes = {}
    for name in output(tests, "-test.list", V3_TESTS).split():
        if run.only in name:
            _, printed = run.execute(tests, *options, f"-test.run=^{name}$", within_s=300, EXPECT_DEBUG="1")
            # The exit code also reports goroutines of the test program that were slow to end.
            passed, skipped = (f"--- {verdict}: {name} " in printed for verdict in ("PASS", "SKIP"))
            outcomes[name] = "passed" if passed else "skipped" if skipped else "failed"
    return outcomes


def _compile(directory: Path) -> Path:
    """Compile the tests with `CHANGES`."""
    originals, overlay = etcd_source() / "tests/e2e", directory / "overlay.json"
    for name, (old, new) in CHANGES.items():
        (directory / name).write_text((originals / name).read_text().replace(old, new))
    overlay.write_text(json.dumps({"Replace": {str(originals / name): str(directory / name) for name in CHANGES}}))
    return compile_go("go.etcd.io/etcd/tests/e2e", "test", "-c", "-vet=off", f"-overlay={overlay}")


def _certify_nodes(certificates: Path) -> None:
    """Make a certificate for our nodes, and let the tests trust it. Clients keep the certificates of the tests."""
    paxoskv("certs", "init", "--dir", str(certificates))
    paxoskv("certs", "node", "any", "--host", "localhost", "--host", "127.0.0.1", "--dir", str(certificates))
    for authority in ("ca.crt", "CommonName-root.crt"):
        with (certificates / authority).open("a") as trusted:
            trusted.write((certificates / "ca.pem").read_text())
