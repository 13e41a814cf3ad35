"""The shop's client and its settings. Importing this file contacts no node."""

from dataclasses import dataclass

import paxoskv


@dataclass(frozen=True)
class Config:
    greeting: str = "hello"
    orders_max: int = 3
    report_file: str = "report.txt"


kv = paxoskv.sync.connect().scoped("shop/")
quick = kv.with_timeout(0.4)  # for views
config = paxoskv.sync.Settings(quick, "config/", Config, begin_with_defaults=True)
