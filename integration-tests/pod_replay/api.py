"""A client of the Kubernetes API, with a cache that watches keep current."""

import http.client
import json
import ssl
import threading
import time
import traceback
from collections.abc import Callable
from pathlib import Path
from typing import Any

Object = dict[str, Any]

PORT = 6443
GROUPS = {"statefulsets": "apis/apps/v1", "endpointslices": "apis/discovery.k8s.io/v1", "networkpolicies": "apis/networking.k8s.io/v1",
          "poddisruptionbudgets": "apis/policy/v1", "servicemonitors": "apis/monitoring.coreos.com/v1",
          "deployments": "apis/apps/v1", "replicasets": "apis/apps/v1"}


class ApiError(Exception):
    """The API server rejected a request."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status


class Tasks:
    """The threads of the stand-ins. An exception in one of them fails the scenario that waits."""

    def __init__(self) -> None:
        self.stopping = threading.Event()
        self.failures: list[str] = []

    def spawn(self, function: Callable[[], object]) -> threading.Thread:
        def guarded() -> None:
            try:
                function()
            except Exception as error:
                if not self.stopping.is_set():
                    traceback.print_exc()
                    self.failures.append(f"{type(error).__name__}: {error}")

        thread = threading.Thread(target=guarded, daemon=True)
        thread.start()
        return thread

    def repeat(self, function: Callable[[], object]) -> threading.Thread:
        def loop() -> None:
            while not self.stopping.wait(0.1):
                function()

        return self.spawn(loop)

    def check(self) -> None:
        assert not self.failures, self.failures[0]


def path(kind: str, namespace: str = "", name: str = "") -> str:
    return "/".join(filter(None, [GROUPS.get(kind, "api/v1"), namespace and f"namespaces/{namespace}", kind, name]))


def path_of(kind: str, item: Object) -> str:
    return path(kind, item["metadata"].get("namespace", ""), item["metadata"]["name"])


def now() -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())


def selects(selector: Object, item: Object) -> bool:
    """Whether a label selector matches an object."""
    labels = item["metadata"].get("labels", {})
    for term in selector.get("matchExpressions", []):
        is_in = labels.get(term["key"]) in term["values"] if "values" in term else term["key"] in labels
        if is_in != (term["operator"] in ("In", "Exists")):
            return False
    return all(labels.get(key) == value for key, value in selector.get("matchLabels", {}).items())


class Api:
    """The API server on the loopback interface."""

    def __init__(self, certificate: Path, token: str) -> None:
        self.context = ssl.create_default_context(cafile=certificate)
        self.token = token
        self.cache: dict[str, dict[str, Object]] = {}

    def send(self, method: str, target: str, body: Object | None, timeout: float | None) -> http.client.HTTPResponse:
        connection = http.client.HTTPSConnection("127.0.0.1", PORT, context=self.context, timeout=timeout)
        kind = "application/strategic-merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.token}", "Content-Type": kind, "Connection": "close"}
        connection.request(method, f"/{target}", None if body is None else json.dumps(body), headers)
        response = connection.getresponse()
        if response.status >= 300:
            raise ApiError(response.status, f"{method} {target}: {response.read().decode()}")
        return response

    def call(self, method: str, target: str, body: Object | None = None) -> Object:
        with self.send(method, target, body, 120) as response:
            result: Object = json.load(response)
        return result

    def change(self, method: str, target: str, body: Object) -> None:
        """A write that may come too late: the object exists already, or it is gone."""
        try:
            self.call(method, target, body)
        except ApiError as error:
            if error.status not in (404, 409):
                raise

    def read(self, kind: str, namespace: str) -> list[Object]:
        """The objects of a kind, from the server."""
        return list(self.call("GET", path(kind, namespace))["items"])

    def cached(self, kind: str, namespace: str = "") -> list[Object]:
        """The objects of a watched kind."""
        return [item for item in list(self.cache.get(kind, {}).values()) if namespace in ("", item["metadata"].get("namespace"))]

    def watch(self, kind: str) -> None:
        """Keeps the cache of a kind current, until the server ends."""
        while True:
            listed = self.call("GET", path(kind))
            items = self.cache[kind] = {item["metadata"]["uid"]: item for item in listed["items"]}
            with self.send("GET", f"{path(kind)}?watch=1&resourceVersion={listed['metadata']['resourceVersion']}", None, None) as events:
                for event in map(json.loads, events):
                    if event["type"] == "DELETED":
                        del items[event["object"]["metadata"]["uid"]]
                    elif event["type"] != "ERROR":
                        items[event["object"]["metadata"]["uid"]] = event["object"]
