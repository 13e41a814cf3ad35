"""An operator types what `doctor` says, in its order, and gets a full store with a dead node well without an outage."""

import json
import os
import re
import subprocess
import sys
from contextlib import suppress
from itertools import count
from pathlib import Path

import paxoskv
from tests.support import LOOPBACK, wait_for

PATH = f"{Path(sys.executable).parent}:{os.environ['PATH']}"


def test_the_commands_of_doctor_lead_from_a_full_store_and_a_dead_node_to_a_healthy_cluster(tmp_path, ports):
    base = ports.base(3)
    endpoints = ",".join(f"{LOOPBACK}:{base + node}" for node in (1, 2, 3))
    variables = {
        "PATH": PATH,
        "PAXOSKV_ENDPOINTS": endpoints,
        "PAXOSKV_TIMEOUT": "60",
        "PAXOSKV_QUOTA_BYTES": "2000000",
    }

    def shell(line, check=True):
        how = {"env": os.environ | variables, "cwd": tmp_path, "capture_output": True, "text": True}
        return subprocess.run(line, shell=True, check=check, timeout=100, **how).stdout

    def problems():
        found = json.loads(shell("paxoskv doctor --dir c -o json", check=False))["problems"]
        return [one for one in found if not re.search("is slow|clock|behind", one["what"])]  # a busy machine

    try:
        shell(f"paxoskv cluster up --dir c --base-port {base} --detach")
        with paxoskv.sync.connect(endpoints, timeout_s=60) as kv:
            kv.put("settings/flag", "true")
            with suppress(paxoskv.QuotaExceeded):
                for number in count():
                    kv.put(f"exports/{number}", bytes(100_000))
            shell("paxoskv cluster kill 3 --dir c")
            kv.put("settings/flag", "false")
            full, dead = wait_for(lambda: found if len(found := problems()) == 2 else None, 60)
            assert "The largest: 'exports/' with 1.8 MB" in full["remedy"]
            typed = re.findall("`(.+?)`", f"{full['remedy']} {dead['remedy']}")
            assert [line.split()[1] for line in typed] == ["ls", "delete", "limit", "cluster"]
            for line in typed:
                if "FOLDER" not in line:
                    shell(line)
                    kv.put("settings/flag", "false")
            wait_for(lambda: not problems(), 60)
            kv.put("exports/more", bytes(100_000))
    finally:
        shell("paxoskv cluster down --dir c", check=False)
