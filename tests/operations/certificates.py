"""Certificates of two CAs, which openssl makes once for all scenarios."""

import ssl
import subprocess
from pathlib import Path

# Connections on the loopback network come from the first address.
HOSTS = ["127.0.0.1", "127.0.0.2", "127.0.0.3"]


class Certificates:
    def __init__(self, folder: Path, hosts: list[str] = HOSTS) -> None:
        self.folder = folder
        folder.mkdir()
        for name in ("first-ca", "second-ca"):
            self.make(name, ["basicConstraints=critical,CA:TRUE", "keyUsage=keyCertSign,cRLSign"])
        both = self.certificate("first-ca").read_text() + self.certificate("second-ca").read_text()
        self.certificate("both-cas").write_text(both)
        self.issue("first", "first-ca", hosts)
        self.issue("renewed", "first-ca", hosts)
        self.issue("second", "second-ca", hosts)
        self.issue("wrong-san", "first-ca", ["127.9.9.9"])
        self.client = ssl.create_default_context(cafile=self.certificate("first-ca"))
        self.client.load_cert_chain(self.certificate("first"), self.key("first"))

    def certificate(self, name: str) -> Path:
        return self.folder / f"{name}.crt"

    def key(self, name: str) -> Path:
        return self.folder / f"{name}.key"

    def issue(self, name: str, ca: str, hosts: list[str]) -> None:
        extensions = [
            "keyUsage=digitalSignature",
            "extendedKeyUsage=serverAuth,clientAuth",
            "subjectAltName=" + ",".join(f"{'IP' if host[0].isdigit() else 'DNS'}:{host}" for host in hosts),
        ]
        self.make(name, extensions, "-CA", str(self.certificate(ca)), "-CAkey", str(self.key(ca)))

    def make(self, name: str, extensions: list[str], *signer: str) -> None:
        command = ["openssl", "req", "-x509", "-config", "/dev/null", "-days", "365", "-subj", f"/CN={name}", *signer]
        command += ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
        command += ["-keyout", str(self.key(name)), "-out", str(self.certificate(name))]
        for extension in extensions:
            command += ["-addext", extension]
        subprocess.run(command, check=True, capture_output=True)
