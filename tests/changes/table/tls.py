"""The administrator's own certificates, or none."""

from certificates import own_certificates
from change import NEW, Denial, change
from machine import Machine
from setups import Settings, as_flags, as_variables


def write_to_file(host: Machine, settings: Settings) -> None:
    host.put("/etc/etcd/etcd.conf", as_variables(settings))


def with_group_ssl_cert(host: Machine) -> Settings:
    """The key lies as Debian's package ssl-cert has it."""
    host.run("groupadd --system ssl-cert && install -d -m 710 -g ssl-cert /etc/ssl/private")
    return own_certificates(host, "/etc/ssl/certs", "/etc/ssl/private", owner="root:ssl-cert", mode="640")


@change("certificates command", (NEW,))
def certificates_in_flags(host: Machine) -> None:
    """ExecStart= names certificates in /etc/ssl/etcd"""
    host.exec_start(*as_flags(own_certificates(host, "/etc/ssl/etcd")))


@change("certificates", (NEW,))
def certificates_in_file(host: Machine) -> None:
    """etcd.conf names certificates in /etc/etcd/ssl"""
    write_to_file(host, own_certificates(host, "/etc/etcd/ssl"))


@change("certificates", (NEW,))
def certificates_behind_links(host: Machine) -> None:
    """the certificates are links into another directory, as an ACME client keeps them"""
    settings = own_certificates(host, "/etc/acme/live")
    host.run("cd /etc/acme && mv live archive && mkdir -m 755 live && ln -sr archive/* live/")
    write_to_file(host, settings)


@change("certificates", (NEW,))
def key_of_group_ssl_cert(host: Machine) -> None:
    """the key is root's, and the member's user is in its group"""
    write_to_file(host, with_group_ssl_cert(host))
    host.run(f"usermod --append --groups ssl-cert {host.user}")


@change("certificates permissions", (NEW,), denied=Denial("/etc/ssl/private", ("710",)))
def key_of_foreign_group(host: Machine) -> None:
    """the key is root's, and the member's user is not in its group"""
    write_to_file(host, with_group_ssl_cert(host))


@change("certificates permissions", (NEW,), denied=Denial("/etc/kubernetes/pki/etcd/own.key", ("root", "600")))
def key_of_root(host: Machine) -> None:
    """only root can read the key, as kubeadm and cfssl leave it"""
    settings = own_certificates(host, "/etc/kubernetes/pki/etcd", owner="root")
    host.config_set(*(f"{name}={value}" for name, value in settings.items()))


@change(
    "certificates permissions home",
    (NEW,),
    denied=Denial("/root/certs", ("ProtectHome=true",), gives_up=("ProtectHome",)),
)
def certificates_in_home_of_root(host: Machine) -> None:
    """the certificates are in /root"""
    write_to_file(host, own_certificates(host, "/root/certs"))


@change("certificates permissions", (NEW,), denied=Denial("/etc/closed", ("750", "640")))
def certificates_under_umask_027(host: Machine) -> None:
    """only root can read the certificates, and enter their directory"""
    write_to_file(host, own_certificates(host, "/etc/closed"))
    host.run("chmod -R o= /etc/closed")


@change("certificates urls", (NEW,))
def plaintext(host: Machine) -> None:
    """no TLS, and the usual variables of a first member"""
    client, peer = f"http://{host.address}:2379", f"http://{host.address}:2380"
    host.edit("REQUIRE_TLS=false", "PKI_DIR=", "LISTEN_CLIENT_URLS=http://0.0.0.0:2379", f"LISTEN_PEER_URLS={peer}")
    host.edit(
        f"ADVERTISE_CLIENT_URLS={client}", f"INITIAL_ADVERTISE_PEER_URLS={peer}", f"INITIAL_CLUSTER=default={peer}"
    )
    host.variables["ETCDCTL_ENDPOINTS"] = client
    host.pki, host.has_issuer = "", False
