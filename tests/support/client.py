"""A client of etcd's JSON API, for all Python scripts of the tests. Each of their folders has a link to this file."""

import base64
import http.client
import json
import ssl
from typing import Any, Self

Json = dict[str, Any]


class Refused(Exception):
    """The server has responded with an error."""


# What connecting and calling raise if a member does not serve.
ERRORS = (OSError, http.client.HTTPException, Refused)


def encode(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def decode(text: str) -> str:
    return base64.b64decode(text).decode()


def tls_context(ca: object, certificate: object, key: object) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    # As Patroni and other clients do by default since Python 3.13.
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    context.load_verify_locations(str(ca))
    context.load_cert_chain(str(certificate), str(key))
    return context


class Client:
    """One connection. With TLS, the server must have a certificate for `name`, or else for the address."""

    def __init__(
        self,
        address: str,
        tls: ssl.SSLContext | None = None,
        name: str = "",
        *,
        port: int = 2379,
        timeout: float = 10,
        login: tuple[str, str] | None = None,
    ) -> None:
        self.headers: dict[str, str] = {}
        self.connection = http.client.HTTPConnection(address, port, timeout=timeout)
        self.connection.connect()
        # A connection that opened again by itself would have no TLS.
        self.connection.auto_open = False
        if tls:
            self.connection.sock = tls.wrap_socket(self.connection.sock, server_hostname=name or address)
        if login:
            self.log_in(*login)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.connection.close()

    def call(self, path: str, **request: object) -> Json:
        self.connection.request("POST", f"/v3/{path}", json.dumps(request).encode(), self.headers)
        response = self.connection.getresponse()
        body = response.read()
        if response.status != 200:
            raise Refused(body.decode().strip())
        return json.loads(body)

    def log_in(self, name: str, password: str) -> None:
        self.headers = {"Authorization": self.call("auth/authenticate", name=name, password=password)["token"]}

    def put(self, key: str, value: str = "x") -> Json:
        return self.call("kv/put", key=encode(key), value=encode(value))
