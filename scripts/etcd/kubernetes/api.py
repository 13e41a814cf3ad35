"""A small client of kube-apiserver, and the objects that the suite stores."""

from __future__ import annotations

import json
import ssl
import urllib.error
import urllib.request
from dataclasses import dataclass
from http.client import HTTPResponse
from typing import Any, NamedTuple

import click

Object = dict[str, Any]
TIMEOUT_S = 90
"""Longer than the API server's own limit, so that its error is seen."""


class Kind(NamedTuple):
    """A kind of object in the namespace `default`."""

    name: str
    version: str = "v1"

    @property
    def path(self) -> str:
        """The URL path of the collection."""
        return f"/{'apis' if '/' in self.version else 'api'}/{self.version}/namespaces/default/{self.name.lower()}s"

    def new(self, name: str, label: str, **fields: object) -> Object:
        """Return an object that `labelled(label)` finds."""
        metadata = {"name": name, "labels": {"test": label}}
        required = {"involvedObject": {"namespace": "default"}} if self == EVENT else {}
        return {"apiVersion": self.version, "kind": self.name, "metadata": metadata, **required, **fields}

    def labelled(self, label: str) -> str:
        """Return the path and query of the objects with a label."""
        return f"{self.path}?labelSelector=test%3D{label}"


CONFIG_MAP = Kind("ConfigMap")
EVENT = Kind("Event")
"""The API server has no cache of Events, so their lists and watches go to the store."""
POD = Kind("Pod")
DEPLOYMENT = Kind("Deployment", "apps/v1")
WIDGET = Kind("Widget", "example.com/v1")
"""A custom resource."""


class Refused(OSError):
    """The API server answered with an error."""

    def __init__(self, request: str, status: int, body: str) -> None:
        super().__init__(f"{request}: {status} {body.strip()}")
        self.status = status


@dataclass(frozen=True, slots=True)
class Api:
    """One API server. All calls raise OSError, which is `Refused` if there was an answer."""

    url: str
    token: str
    tls: ssl.SSLContext

    def open(
        self, method: str, path: str, body: str = "", content_type: str = "", timeout_s: float | None = TIMEOUT_S
    ) -> HTTPResponse:
        """Send a request, and return the unread response."""
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": content_type or "application/json"}
        request = urllib.request.Request(self.url + path, body.encode() or None, headers, method=method)
        handlers = urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=self.tls)
        try:
            response: HTTPResponse = urllib.request.build_opener(*handlers).open(request, timeout=timeout_s)
        except urllib.error.HTTPError as error:
            with error:
                raise Refused(f"{method} {path}", error.code, error.read().decode()) from None
        return response

    def text(self, path: str) -> str:
        """Read a page."""
        with self.open("GET", path) as response:
            return response.read().decode()

    def get(self, path: str) -> Any:
        """Read an object or a list."""
        return json.loads(self.text(path))

    def send(self, method: str, path: str, body: Object | None = None) -> Any:
        """Write an object, and return the answer."""
        with self.open(method, path, json.dumps(body) if body else "") as response:
            return json.load(response)


def versions(objects: list[Object]) -> dict[str, int]:
    """Return the resource version of each object by name. It is the revision of the object's last change."""
    return {item["metadata"]["name"]: int(item["metadata"]["resourceVersion"]) for item in objects}


def expect(what: str, seen: object, expected: object) -> None:
    """Raises: ClickException unless the two are equal."""
    if seen != expected:
        raise click.ClickException(f"{what}: expected {expected}, saw {seen}")
