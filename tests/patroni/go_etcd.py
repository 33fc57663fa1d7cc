"""The Go etcd as an operator had it before: certificates made with openssl, mutual TLS on both ports."""

import os

from support import WORK, run

PROGRAMS = os.environ["ETCD_REFERENCE_DIR"]
PKI = WORK / "go-pki"
CLIENT_FILES = (PKI / "ca.crt", PKI / "client.crt", PKI / "client.key")
CLIENT_FLAGS = "--cacert {} --cert {} --key {}".format(*CLIENT_FILES)
SIGNED_TOKENS = f"--auth-token jwt,priv-key={PKI}/jwt.key,sign-method=RS256"


def make_certificates(hosts):
    PKI.mkdir()
    run(f"openssl genrsa -out {PKI}/jwt.key 2048")
    new_key = "openssl req -x509 -days 2 -noenc -newkey ec -pkeyopt ec_paramgen_curve:P-256"
    run(f"{new_key} -subj /CN=ca -addext keyUsage=critical,keyCertSign -keyout {PKI}/ca.key -out {PKI}/ca.crt")
    leaf = f"{new_key} -CA {PKI}/ca.crt -CAkey {PKI}/ca.key -addext basicConstraints=CA:FALSE"
    # With authentication on, its JSON gateway refuses a certificate that has a common name.
    run(f"{leaf} -subj /O=clients -keyout {PKI}/client.key -out {PKI}/client.crt")
    for host in hosts:
        run(
            f"{leaf} -subj /CN={host.name} -addext subjectAltName=IP:{host.address} "
            f"-keyout {PKI}/{host.name}.key -out {PKI}/{host.name}.crt"
        )


def start(host, flags):
    tls = " ".join(
        f"--{side}cert-file {PKI}/{host.name}.crt --{side}key-file {PKI}/{host.name}.key "
        f"--{side}trusted-ca-file {PKI}/ca.crt --{side}client-cert-auth"
        for side in ("", "peer-")
    )
    host.etcd = host.spawn(
        "go-etcd",
        f"{PROGRAMS}/etcd {tls} --listen-peer-urls {host.peer_url} "
        f"--listen-client-urls {host.client_url} --advertise-client-urls {host.client_url} {flags}",
    )
