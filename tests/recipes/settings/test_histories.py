"""Settings depend on the class, the environment and the present keys, and on nothing that came before."""

import dataclasses
import os
import random
import threading
import uuid
from typing import Annotated, Literal

import pydantic
import pydantic_settings
import pytest
from pydantic import Field

from paxoskv.recipes.settings.fields import Fields, Invalid


class Tls(pydantic.BaseModel):
    lax: bool = False
    names: list[str] = Field(default_factory=lambda: ["shop"])
    level: int = 0

    @pydantic.model_validator(mode="after")
    def derive(self):
        self.level = self.level or (1 if self.lax else 2)
        return self


class Db(pydantic.BaseModel):
    host: str = "localhost"
    pool: int = 5
    tls: Tls = Field(default_factory=Tls)


class Disk(pydantic.BaseModel):
    kind: Literal["disk"] = "disk"
    db: Db = Db(host="only for disks")


class Cloud(pydantic.BaseModel):
    kind: Literal["cloud"]
    db: Db | None = None


class Shop(pydantic_settings.BaseSettings, env_prefix="shop_", env_nested_delimiter="/"):
    debug: bool = False
    hosts: Annotated[list[str], pydantic.AfterValidator(lambda hosts: [*hosts, "own"])] = Field(default_factory=list)
    mirrors: list[str] = Field(default_factory=list)
    flags: dict[str, bool] = Field(default_factory=dict)
    db: Db = Db(host="localhost")
    storage: Disk | Cloud | None = None

    @pydantic.model_validator(mode="after")
    def open_up(self):
        if self.debug:
            self.hosts.append("*")
            self.db.tls.names.append("*")
            self.flags["toolbar"] = True
        if "mirrors" not in self.model_fields_set:
            self.mirrors = [self.db.host]
        return self


TEXTS = {
    **dict.fromkeys(("debug", "flags/a", "flags/b", "db/tls/lax", "storage/db/tls/lax"), ("true", "off")),
    **dict.fromkeys(("hosts", "mirrors", "db/tls/names"), ("[]", '["a"]')),
    **dict.fromkeys(("db/host", "storage/db/host"), ("one", "two")),
    **dict.fromkeys(("db/pool", "storage/db/pool"), ("1", "2")),
}


@pytest.mark.parametrize("seed", range(300 if os.environ.get("PAXOSKV_LONG_TESTS") else 8))
def test_a_running_replica_equals_a_new_one_and_pydantic_settings(seed, monkeypatch):
    def in_environment(texts, make, *arguments):
        with monkeypatch.context() as patch:
            patch.setattr(os, "environ", {f"shop_{key}": text for key, text in texts.items()})
            return make(*arguments)

    def some_texts():
        return {key: rng.choice(TEXTS[key]) for key in rng.sample(sorted(TEXTS), rng.randrange(7))}

    rng, running, history = random.Random(seed), Fields(Shop), []
    tag = {"storage/kind": "cloud"}
    environment = some_texts() | (tag if seed % 2 else {})
    for _ in range(8):
        keys = some_texts() | ({} if seed % 2 else tag)
        values = {key: text.encode() for key, text in keys.items()}
        expected = in_environment(environment | keys, Shop).model_dump()
        history += [(in_environment(environment, one.build, values), expected) for one in (running, Fields(Shop))]
    for settings, expected in history:  # at the end, since a later object must not change an earlier one
        assert settings.model_dump() == expected


def test_a_check_of_a_dataclass_changes_no_default_and_resources_stay_shared():
    @dataclasses.dataclass
    class Inner:
        host: str = "a"
        url: str = ""
        names: list[str] = dataclasses.field(default_factory=list)

        def __post_init__(self):
            self.url = self.url or f"//{self.host}"

    @dataclasses.dataclass
    class Outer:
        debug: bool = False
        inner: Inner = dataclasses.field(default_factory=lambda: Inner("b"))
        tools: list = dataclasses.field(default_factory=lambda: [lock])

        def __post_init__(self):
            if self.debug:
                self.inner.names.append("*")
                self.tools.append("debugger")

    lock, fields = threading.Lock(), Fields(Outer)
    built = [fields.build(values) for values in ({}, {"debug": b"on"}, {"inner/host": b"c"}, {})]
    assert built == [Outer(), Outer(debug=True), Outer(inner=Inner("c")), Outer()]


def test_a_random_default_stays_and_what_a_check_has_added_to_it_does_not():
    class Config(pydantic.BaseModel):
        debug: bool = False
        names: list[str] = Field(default_factory=lambda: [uuid.uuid4().hex])

        def model_post_init(self, _):
            self.names.extend("*" * self.debug)

    fields = Fields(Config)
    assert fields.build({"debug": b"on"}).names == [*fields.build({}).names, "*"]


@pytest.mark.parametrize("decorate", [dataclasses.dataclass, pydantic.dataclasses.dataclass])
def test_a_key_in_a_folder_keeps_the_class_of_the_default_in_a_union(decorate):
    def make(name, field, annotation, default):
        return decorate(type(name, (), {"__annotations__": {field: annotation}, field: default}), frozen=True)

    cat, dog = (make(name, "age", int, 1) for name in ("Cat", "Dog"))
    fields = Fields(make("Home", "pet", cat | dog, dog()))
    assert fields.build({"pet/age": b"2"}).pet == dog(2)
    with pytest.raises(Invalid) as caught:
        fields.build({"pet/age": b"old"})
    assert caught.value.keys == {"pet/age"}


def test_a_validator_that_splits_text_gets_a_single_number_as_text():
    numbers = Annotated[list[int], pydantic.BeforeValidator(lambda text: text.split(","))]
    fields = Fields(pydantic.create_model("One", admins=(numbers, []), ports=(list[int], [])))
    assert [fields.build({"admins": raw}).admins for raw in (b"17,23", b"17")] == [[17, 23], [17]]
    with pytest.raises(Invalid) as caught:
        fields.build({"admins": b"17", "ports": b"80"})
    assert caught.value.keys == {"ports"}
