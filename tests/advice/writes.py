"""A client that writes throughout, and knows which writes the cluster has acknowledged."""

import base64
import http.client
import itertools
import json
import random
import ssl
import threading
from contextlib import closing, suppress
from typing import Any

from hosts import Failure, Host, require
from setups import Setup

Json = dict[str, Any]


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Writer:
    def __init__(self, setup: Setup) -> None:
        self.hosts = setup.hosts
        self.tls = None
        self.headers: dict[str, str] = {}
        if setup.has_tls:
            self.load_certificate(setup)
        self.numbers = itertools.count()
        self.acknowledged: list[str] = []
        self.paused = threading.Lock()
        self.stopped = threading.Event()
        threading.Thread(target=self.write, daemon=True).start()

    def load_certificate(self, setup: Setup) -> None:
        ca, certificate, key = map(self.hosts[0].path, setup.client_files)
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(ca)
        tls.load_cert_chain(certificate, key)
        self.tls = tls

    def log_in(self, name: str, password: str) -> None:
        response = self.call(self.hosts[0], "auth/authenticate", name=name, password=password)
        self.headers = {"Authorization": response["token"]}

    def call(self, host: Host, path: str, **request: object) -> Json:
        if self.tls:
            connection = http.client.HTTPSConnection(host.address, 2379, timeout=3, context=self.tls)
        else:
            connection = http.client.HTTPConnection(host.address, 2379, timeout=3)
        try:
            with closing(connection):
                connection.request("POST", f"/v3/{path}", json.dumps(request), self.headers)
                response = connection.getresponse()
                body = response.read().decode()
        except (OSError, http.client.HTTPException) as error:
            raise Failure(f"{host.name} does not serve {path}: {error!r}") from error
        require(response.status == 200, f"{host.name} refuses {path}: {body}")
        return json.loads(body)

    def put(self, host: Host) -> None:
        key = encode(f"w/{next(self.numbers)}")
        self.call(host, "kv/put", key=key, value=key)
        self.acknowledged.append(key)

    def write(self) -> None:
        while not self.stopped.wait(0.25):
            with self.paused, suppress(Failure):
                self.put(random.choice(self.hosts.copy()))

    def check(self, host: Host) -> None:
        expected = set(self.acknowledged)
        pairs = self.call(host, "kv/range", key=encode("w/"), range_end=encode("w0")).get("kvs", [])
        lost = expected - {pair["key"] for pair in pairs if pair["value"] == pair["key"]}
        require(not lost, f"{host.name} lacks {len(lost)} of {len(expected)} acknowledged writes")
