"""Other commands in ExecStart=, and other addresses."""

from change import ALONE, NEW, Denial, change
from machine import CURL, Machine


@change("command urls")
def port_in_flags(host: Machine) -> None:
    """ExecStart= names another client port"""
    url = host.connect_to(12379)
    host.exec_start(f"--listen-client-urls {url}", f"--advertise-client-urls={url}")


@change("urls")
def port_in_file(host: Machine) -> None:
    """etcd.conf names another client port"""
    url = host.connect_to(12379)
    host.edit(f"LISTEN_CLIENT_URLS={url}", f"ADVERTISE_CLIENT_URLS={url}")


@change("command urls")
def port_in_expanded_variable(host: Machine) -> None:
    """ExecStart= takes its flags from a variable in /etc/default/etcd"""
    url = host.connect_to(12379)
    host.put("/etc/default/etcd", f'DAEMON_ARGS="--listen-client-urls {url} --advertise-client-urls {url}"')
    host.drop_in("EnvironmentFile=/etc/default/etcd")
    host.exec_start("$DAEMON_ARGS")


@change("command urls")
def urls_in_flags_and_file(host: Machine) -> None:
    """the member listens by etcd.conf, and advertises by a flag"""
    url = host.connect_to(12379)
    host.edit(f"LISTEN_CLIENT_URLS={url}")
    host.exec_start(f"--advertise-client-urls {url}")


@change("command urls certificates", (NEW,))
def peer_urls_in_flags_and_file(host: Machine) -> None:
    """the machine's address is in etcd.conf for listening, and in flags for the rest"""
    host.ip = host.address
    client, peer = host.connect_to(2379), f"https://{host.ip}:2380"
    host.edit(f"LISTEN_CLIENT_URLS={client}", f"LISTEN_PEER_URLS={peer}")
    host.exec_start(
        f"--advertise-client-urls {client}",
        f"--initial-advertise-peer-urls {peer}",
        f"--initial-cluster default={peer}",
    )


@change("urls", denied=Denial("443", ("PrivateUsers=true",), gives_up=("PrivateUsers", "CapabilityBoundingSet")))
def port_443(host: Machine) -> None:
    """the client port is 443"""
    url = host.connect_to(443)
    host.config_set(f"listen-client-urls={url}", f"advertise-client-urls={url}")


@change("urls")
def unix_socket(host: Machine) -> None:
    """clients also come through a socket in RuntimeDirectory="""
    host.drop_in("RuntimeDirectory=etcd")
    host.edit(f"LISTEN_CLIENT_URLS=https://{host.ip}:2379,unixs:///run/etcd/client.sock")
    host.edit(f"ADVERTISE_CLIENT_URLS=https://{host.ip}:2379")
    host.proofs.append("test -S /run/etcd/client.sock")


@change("urls", denied=Denial("/run/sockets", ("RuntimeDirectory=",)))
def unix_socket_in_missing_directory(host: Machine) -> None:
    """clients also come through a socket in a directory of /run that nothing makes"""
    host.edit(f"LISTEN_CLIENT_URLS=https://{host.ip}:2379,unixs:///run/sockets/etcd.sock")
    host.edit(f"ADVERTISE_CLIENT_URLS=https://{host.ip}:2379")
    host.proofs.append("test -S /run/sockets/etcd.sock")


@change("metrics")
def plaintext_metrics(host: Machine) -> None:
    """a metrics port without TLS on loopback, as kubeadm has it"""
    host.config_set("listen-metrics-urls=http://127.0.0.1:2381")
    host.proofs.append(f"{CURL} http://127.0.0.1:2381/metrics")


@change("all", ALONE)
def config_file_in_flags(host: Machine) -> None:
    """ExecStart= has --config-file, and that file another client port"""
    url = host.connect_to(12379)
    host.put(
        "/etc/etcd/own.yml", f"data-dir: {host.data}", f"listen-client-urls: {url}", f"advertise-client-urls: {url}"
    )
    host.exec_start("--config-file /etc/etcd/own.yml")


@change("all", ALONE, denied=Denial("/etc/etcd/own.yml", ("root", "640")))
def config_file_of_root(host: Machine) -> None:
    """the same, but the file was written under umask 027"""
    host.umask = "027"
    config_file_in_flags(host)


def use_pki_dir(host: Machine, directory: str) -> None:
    host.exec_start(f"--pki-dir {directory}")
    host.pki = directory
    host.has_issuer = False
    host.connect_to(host.port)


@change("command certificates", (NEW,))
def pki_dir_in_flags(host: Machine) -> None:
    """--pki-dir in ExecStart= names a directory in /var/lib/etcd"""
    use_pki_dir(host, "/var/lib/etcd/pki")


@change("command certificates", (NEW,), denied=Denial("/srv/pki", ("ProtectSystem=strict",)))
def pki_dir_in_srv(host: Machine) -> None:
    """--pki-dir in ExecStart= names a directory in /srv"""
    host.run(f"install -d -m 700 -o {host.user} /srv/pki")
    use_pki_dir(host, "/srv/pki")


@change("command urls", denied=Denial("ionice", ("SystemCallFilter=", "ioprio_set")))
def behind_ionice(host: Machine) -> None:
    """ionice starts etcd, with another client port"""
    url = host.connect_to(12379)
    flags = (f"--listen-client-urls {url}", f"--advertise-client-urls {url}")
    host.exec_start(*flags, program="/usr/bin/ionice -c2 -n0 /usr/bin/etcd")


@change("command")
def behind_nice(host: Machine) -> None:
    """nice starts etcd"""
    host.exec_start(program="/usr/bin/nice -n 5 /usr/bin/etcd")


@change("command")
def behind_shell(host: Machine) -> None:
    """a shell starts etcd, as in CentOS's unit"""
    host.exec_start(program='/bin/bash -c "GOMAXPROCS=$(nproc) /usr/bin/etcd"')


@change("command")
def program_in_usr_local(host: Machine) -> None:
    """ExecStart= names a copy in /usr/local/bin"""
    host.run("cp /usr/bin/etcd /usr/local/bin/")
    host.exec_start("--logger=zap", program="/usr/local/bin/etcd")
