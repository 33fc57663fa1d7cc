"""The ways in which people install etcd, and what their operators know about them."""

import os
import re
import shutil
import subprocess
from pathlib import Path

from hosts import Host, eventually, require

Settings = dict[str, str]
TLS_SETTINGS = ("cert-file", "key-file", "trusted-ca-file", "client-cert-auth")
# A client that verifies strictly refuses a CA without it.
CA_KEY_USAGE = "-addext keyUsage=critical,keyCertSign,cRLSign"
# Only `openssl ca` takes a validity that has begun in the past.
OPENSSL_CA = """[ca]
default_ca = old
[old]
database = index
serial = serial
new_certs_dir = .
default_md = sha256
unique_subject = no
copy_extensions = copy
policy = any
x509_extensions = leaf
[leaf]
authorityKeyIdentifier = keyid
[any]
commonName = supplied
"""


def as_flags(settings: Settings) -> list[str]:
    return [f"--{name}={value}" for name, value in settings.items()]


def change_flags(file: Path, settings: Settings) -> None:
    text = re.sub(rf"--({'|'.join(settings)})=\S+", "", file.read_text())
    file.write_text(text.replace("--name=", " ".join([*as_flags(settings), "--name="])))


def as_variables(settings: Settings) -> str:
    return "".join(f'ETCD_{name.upper().replace("-", "_")}="{value}"\n' for name, value in settings.items())


def as_yaml(settings: Settings) -> str:
    lines = [f"{name}: {value}" for name, value in settings.items() if not name.endswith(TLS_SETTINGS)]
    if "cert-file" in settings:
        for side in ("client", "peer"):
            lines += [f"{side}-transport-security:", *(f"  {name}: {settings[name]}" for name in TLS_SETTINGS)]
    return "\n".join(lines) + "\n"


def openssl(folder: Path, name: str, options: str) -> None:
    command = f"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN={name} {options}"
    if "-CA" not in options.split():
        command += f" {CA_KEY_USAGE}"
    files = ["-keyout", f"{name}.key", "-out", f"{name}.crt"]
    subprocess.run([*command.split(), *files], cwd=folder, check=True, capture_output=True)


class Setup:
    """Three members at known addresses, each of which is etcd.service."""

    is_packaged = False
    is_go_etcd = False
    exports_connection = True
    user = "etcd"
    data = "/var/lib/etcd/{name}"
    has_unit = True
    has_tls = False
    has_our_ca = False
    # The file with the settings; none if they are flags.
    file = ""
    service = ""
    client_files = ("/etc/ssl/etcd/ca.crt", "/etc/ssl/etcd/admin.crt", "/etc/ssl/etcd/admin.key")

    def __init__(self, hosts: list[Host]) -> None:
        self.hosts = hosts

    def data_dir(self, host: Host) -> str:
        return self.data.format(name=host.name)

    def compacts_near_quota(self) -> bool:
        return self.is_packaged or self.has_our_ca

    def url(self, host: Host, port: int = 2379) -> str:
        return f"{'https' if self.has_tls else 'http'}://{host.address}:{port}"

    def settings(self, host: Host) -> Settings:
        settings = {
            "name": host.name,
            "data-dir": self.data_dir(host),
            "listen-client-urls": self.url(host),
            "advertise-client-urls": self.url(host),
            "listen-peer-urls": self.url(host, 2380),
            "initial-advertise-peer-urls": self.url(host, 2380),
            "initial-cluster": ",".join(f"{each.name}={self.url(each, 2380)}" for each in self.hosts),
            "initial-cluster-state": "new",
        }
        if self.has_tls:
            values = (f"/etc/ssl/etcd/{host.name}.crt", f"/etc/ssl/etcd/{host.name}.key", self.client_files[0], "true")
            for name, value in zip(TLS_SETTINGS, values, strict=True):
                settings |= {name: value, f"peer-{name}": value}
        return settings

    def bootstrap(self) -> None:
        self.install_all()
        for host in self.hosts:
            self.start(host)

    def install_all(self) -> None:
        if self.has_tls:
            openssl(self.hosts[0].folder, "ca", "-days 3650")
        for host in self.hosts:
            if self.has_tls:
                self.issue(host, "admin")
                self.issue(host, host.name)
            self.export_connection(host)
            self.install(host)

    def issue(self, host: Host, name: str) -> None:
        folder = self.hosts[0].folder
        extensions = f"-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{host.address}"
        openssl(folder, name, f"-days 365 -CA ca.crt -CAkey ca.key {extensions}")
        for file in ("ca.crt", f"{name}.crt", f"{name}.key"):
            host.write(f"/etc/ssl/etcd/{file}", (folder / file).read_text())
        host.run("chown etcd /etc/ssl/etcd/*.key && chmod 600 /etc/ssl/etcd/*.key")

    def export_connection(self, host: Host) -> None:
        host.variables["ETCDCTL_ENDPOINTS"] = self.url(host)
        if self.has_tls:
            host.variables |= zip(("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"), self.client_files, strict=True)

    def install(self, host: Host) -> None:
        host.run(f"install -d -o etcd -g etcd -m 700 /var/lib/etcd {self.data_dir(host)}")
        if self.file:
            self.configure(host, self.settings(host))
        if self.service:
            service = self.service.format(flags=" \\\n  ".join(as_flags(self.settings(host))))
            unit = f"[Service]\nType=notify\nRestart=on-failure\nRestartSec=5\n{service}\n"
            host.write("/etc/systemd/system/etcd.service", f"{unit}[Install]\nWantedBy=multi-user.target\n")
        host.run("systemctl enable etcd")

    def render(self, settings: Settings) -> str:
        return as_variables(settings)

    def configure(self, host: Host, settings: Settings) -> None:
        file = host.path(self.file)
        text = file.read_text() if file.exists() else ""
        kept = [line for line in text.splitlines(keepends=True) if line.split(":")[0] not in settings]
        host.write(self.file, "".join(kept) + self.render(settings))

    def with_settings(self, host: Host, command: str) -> str:
        """How the operator runs a command of etcd for this member."""
        return f"etcd {command}"

    def start(self, host: Host) -> None:
        host.run("systemctl start --no-block etcd")

    def stop(self, host: Host) -> None:
        host.run("systemctl stop etcd")

    def log(self, host: Host) -> str:
        return host.attempt("journalctl --unit=etcd --output=cat --all").stdout


def token_in(printed: str) -> str:
    token = re.search(r"etcd1\.[\w-]+", printed)
    require(token, f"there is no token in: {printed}")
    return token[0]


def fed_with(token: str, command: str) -> str:
    """The line that gives the token to the command on standard input. The command may end with a comment."""
    return f"echo {token} | {{ {command}\n}}"


def member_token(issuer: Host, host: Host, flags: str = "") -> str:
    return token_in(issuer.run(f"etcd cert token create --role member --name {host.name} --can-issue {flags}"))


class Package(Setup):
    """our package, grown with tokens, with authentication"""

    is_packaged = True
    exports_connection = False
    pki_flag = ""
    has_tls = has_our_ca = True
    file = "/etc/etcd/etcd.conf"
    client_files = ("/etc/etcd/pki/ca.crt", "/etc/etcd/pki/clients/admin.crt", "/etc/etcd/pki/clients/admin.key")

    def bootstrap(self) -> None:
        first, *others = self.hosts
        first.run(f"etcd init --name {first.name} --address {first.address} --now")
        for host in others:
            self.join(host, "--now")
        first.run("etcdctl auth init")

    def join(self, host: Host, flags: str = "") -> str:
        return host.run(f"etcd join {member_token(self.hosts[0], host)} {flags}")

    def stop_issuer(self, host: Host) -> None:
        host.run("systemctl stop etcd-issuer")


class OtherCa(Setup):
    """our package with certificates from openssl"""

    is_packaged = True
    has_tls = True
    file = "/etc/etcd/etcd.conf"


class RootUser(Setup):
    """root runs the daemon in a directory of the user etcd, as with KubeKey"""

    user = "root"
    data = "/var/lib/etcd"
    has_tls = True
    file = "/etc/etcd.env"
    service = f"User=root\nEnvironmentFile={file}\nExecStart=/usr/local/bin/etcd"


class Yaml(Setup):
    """/etc/etcd/etcd.conf is YAML, as with Pigsty"""

    has_tls = True
    file = "/etc/etcd/etcd.conf"
    service = f"User=etcd\nExecStart=/usr/local/bin/etcd --config-file {file}"

    def render(self, settings: Settings) -> str:
        return as_yaml(settings)


class ExecStart(Setup):
    """all flags are in ExecStart, and there is no /etc/etcd, as with kubeasz; the unit has Type=simple"""

    user = "root"
    service = "Type=simple\nWorkingDirectory=/var/lib/etcd\nExecStart=/usr/local/bin/etcd {flags}"

    def configure(self, host: Host, settings: Settings) -> None:
        change_flags(host.path("/etc/systemd/system/etcd.service"), settings)
        host.run("systemctl daemon-reload")


class Shell(Setup):
    """the unit runs bash -c, as with autobase"""

    file = "/etc/etcd/etcd.conf"
    service = f'User=etcd\nEnvironmentFile=-{file}\nExecStart=/bin/bash -c "GOMAXPROCS=$(nproc) /usr/local/bin/etcd"'


class Flags(Setup):
    """plain flags, without a unit"""

    user = "root"
    data = "/srv/etcd/data"
    has_unit = False

    def install(self, host: Host) -> None:
        host.write("/srv/etcd/start", f"etcd {' '.join(as_flags(self.settings(host)))}")

    def configure(self, host: Host, settings: Settings) -> None:
        if self.file:
            super().configure(host, settings)
        else:
            change_flags(host.path("/srv/etcd/start"), settings)

    def with_settings(self, host: Host, command: str) -> str:
        return f"cd /srv/etcd && etcd {command}" + host.path("/srv/etcd/start").read_text().removeprefix("etcd")

    def start(self, host: Host) -> None:
        host.spawn("etcd", "cd /srv/etcd && . ./start")

    def stop(self, host: Host) -> None:
        host.end("etcd")

    def log(self, host: Host) -> str:
        return host.attempt("cat etcd.log").stdout


class GoEtcd(Flags):
    """the Go etcd of $ETCD_REFERENCE_DIR, with our tools"""

    is_go_etcd = True

    def install(self, host: Host) -> None:
        require(os.environ.get("ETCD_REFERENCE_DIR"), "ETCD_REFERENCE_DIR is not set")
        shutil.copy(Path(os.environ["ETCD_REFERENCE_DIR"]) / "etcd", host.path("/usr/local/bin"))
        super().install(host)


class Readme(Flags):
    """the README's certificates and configuration file, grown with tokens, without a unit"""

    has_tls = has_our_ca = True
    pki_flag = "--pki-dir /srv/etcd/pki"
    file = "/srv/etcd/etcd.conf.yml"
    client_files = ("/srv/etcd/pki/ca.crt", "/srv/etcd/pki/clients/admin.crt", "/srv/etcd/pki/clients/admin.key")

    def render(self, settings: Settings) -> str:
        return as_yaml(settings)

    def enrol(self, host: Host, command: str) -> str:
        host.write("/srv/etcd/start", "etcd --config-file etcd.conf.yml")
        self.export_connection(host)
        return host.run(f"cd /srv/etcd && etcd {command} --pki-dir pki --config-out etcd.conf.yml --data-dir data")

    def join(self, host: Host) -> str:
        return self.enrol(host, f"join {member_token(self.hosts[0], host, self.pki_flag)}")

    def stop_issuer(self, host: Host) -> None:
        host.end("issuer")

    def bootstrap(self) -> None:
        for host in self.hosts:
            if host is self.hosts[0]:
                self.enrol(host, f"cert init --name {host.name} --address {host.address}")
            else:
                self.join(host)
            host.spawn("issuer", f"cd /srv/etcd && etcd cert serve --pki-dir pki --advertise {self.url(host, 2382)}")
            self.start(host)
            eventually(lambda host=host: host.run("etcdctl endpoint health"))


SETUPS: dict[str, type[Setup]] = {
    "package": Package,
    "readme": Readme,
    "other-ca": OtherCa,
    "root": RootUser,
    "yaml": Yaml,
    "exec-start": ExecStart,
    "shell": Shell,
    "flags": Flags,
    "go-etcd": GoEtcd,
}
