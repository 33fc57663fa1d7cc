"""Certificates from the administrator's own CA."""

import threading

from hosts import WORK
from machine import Machine
from setups import Settings, openssl

ISSUING = threading.Lock()


def own_certificates(
    host: Machine, certificates: str, keys: str = "", *, owner: str = "", mode: str = "600"
) -> Settings:
    """Puts them into these directories, and gives the settings that name them. The key is the member's by default."""
    ca, certificate, key = f"{certificates}/own-ca.crt", f"{certificates}/own.crt", f"{keys or certificates}/own.key"
    names = f"subjectAltName=DNS:localhost,IP:127.0.0.1,IP:{host.address}"
    # The modes of these files are the caller's choice alone.
    umask, host.umask = host.umask, "022"
    with ISSUING:
        if not (WORK / "own-ca.crt").exists():
            openssl(WORK, "own-ca", "-days 3650")
        openssl(
            WORK, "own", f"-days 365 -CA own-ca.crt -CAkey own-ca.key -addext basicConstraints=CA:FALSE -addext {names}"
        )
        for file in (ca, certificate, key):
            host.put(file, (WORK / file.rsplit("/", 1)[1]).read_text().strip())
    host.umask = umask
    host.run(f"chown {owner or host.user} {key} && chmod {mode} {key}")
    host.pki, host.has_issuer = "", False
    host.variables |= {"ETCDCTL_CACERT": ca, "ETCDCTL_CERT": certificate, "ETCDCTL_KEY": key}
    host.connect_to(host.port)
    settings = {"cert-file": certificate, "key-file": key, "trusted-ca-file": ca, "client-cert-auth": "true"}
    return settings | {f"peer-{name}": value for name, value in settings.items()}
