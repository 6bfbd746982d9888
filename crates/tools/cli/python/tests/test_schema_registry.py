"""The argument `schema_registry`."""

import http.client
import json
from contextlib import closing

import pytest

import ottla

pytestmark = pytest.mark.usefixtures("sandbox")


def post(url, path):
    with closing(http.client.HTTPConnection(url.removeprefix("http://"), timeout=40)) as connection:
        connection.request("POST", path, json.dumps({"schema": '"int"'}), {"Content-Type": "application/json"})
        return json.load(connection.getresponse())


def test_the_registry_is_off_by_default():
    with ottla.Broker() as broker:
        assert broker.schema_registry_url is None


@pytest.mark.ottla(schema_registry=True)
def test_the_url_and_the_schemas_survive_a_restart(ottla_broker):
    url = ottla_broker.schema_registry_url
    assert post(url, "/subjects/a/versions")["id"] == 1
    ottla_broker.restart()
    assert post(url, "/subjects/a")["id"] == 1


def test_every_node_of_a_cluster_serves_the_registry():
    with ottla.Cluster(schema_registry=True) as cluster:
        urls = cluster.schema_registry_url.split(",")
        post(urls[0], "/subjects/a/versions")
        assert [post(url, "/subjects/a")["id"] for url in urls] == [1, 1, 1]
