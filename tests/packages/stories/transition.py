"""Clusters that came from the Go etcd get the built-in CAs by the manual's blocks, under a writer with its old settings."""

import json
import os
import re
import ssl
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from client import ERRORS, Client
from go_hosts import make_old_certificates, new_centos_host, old_settings, use_old_gateway
from hosts import LAYERS, SOURCE, WIRE, WORK, Failure, eventually, power_on, require
from lab import BUILT, CLIENT, CLIENT_FILES, OUTSIDE, Lab, Machine, chapter, copy, is_as_before, state_of
from rollout import Controller, start_api_server
from setups import OPENSSL_CA, token_in

OLD_CA = "--cacert /etc/etcd/ssl/ca.crt --cert /etc/etcd/ssl/writer.crt --key /etc/etcd/ssl/writer.key"
ADMIN = "/etc/etcd/pki/clients/admin.crt"
LOAD_BALANCER = "etcd.example.org"
OLD_HOSTS = f"IP:10.0.0.5,IP:10.0.0.6,IP:10.0.0.7,DNS:{LOAD_BALANCER},DNS:*.db.example.org"
# The package's sandbox hides this directory.
IN_A_HOME = "/home/ops/ssl"
# A setting that no default of ours has.
OWN_SETTING = "max-txn-ops"
OTHER_UNIT = """[Service]
Type=notify
ExecStart=/usr/bin/etcd {flags}
Restart=on-failure
Nice=3

[Install]
WantedBy=multi-user.target
"""


def plaintext_settings(host: Machine) -> dict[str, str]:
    client, peer = (f"http://{host.address}:{port}" for port in (2379, 2380))
    return {
        "name": host.name,
        "listen-client-urls": f"{client},http://127.0.0.1:2379",
        "advertise-client-urls": client,
        "listen-peer-urls": peer,
        "initial-advertise-peer-urls": peer,
        "initial-cluster": "db1=http://10.0.0.5:2380,db2=http://10.0.0.6:2380,db3=http://10.0.0.7:2380",
        OWN_SETTING: "200",
    }


def as_flags(settings: dict[str, str]) -> str:
    return " ".join(f"--{name} {value}" for name, value in settings.items())


def new_debian_host(lab: Lab, number: int, variables: list[str]) -> Machine:
    host = lab[number]
    mounts = {"/srv/theirs": os.environ["DEBIAN_ETCD_DIR"], "/srv/etcd": BUILT / "first"}
    host.nspawn_options = [f"--bind-ro={source}:{inside}" for inside, source in mounts.items()]
    power_on(host)
    host.run("dpkg --install /srv/theirs/*.deb && mkdir -p /etc/etcd")
    if CLIENT.exists():
        copy(host.path("/etc/etcd/ssl"), CLIENT)
        host.run("chown -R etcd: /etc/etcd/ssl")
    host.append("/etc/default/etcd", *variables)
    host.run("systemctl enable etcd && systemctl start --no-block etcd")
    return host


def replace_debians_etcd(host: Machine) -> None:
    host.run("dpkg --remove etcd-server etcd-client && REPLACE_GO_ETCD=unchecked dpkg --install /srv/etcd/*.deb")


def start_by_hand(host: Machine, program: str) -> None:
    host.spawn("etcd", f"exec {program} --data-dir /opt/etcd/data {as_flags(plaintext_settings(host))}")


@chapter
def plaintext_cluster_of_three_kinds(lab: Lab) -> None:
    """db1 has Debian's package, db2 a unit of another name with data in /root, and db3 was started by hand."""
    db1 = lab.new_host(1, LAYERS / "guest")
    variables = [f"ETCD_{name.upper().replace('-', '_')}={value}" for name, value in plaintext_settings(db1).items()]
    new_debian_host(lab, 1, variables)
    db2, db3 = lab.booted(2, 3)
    for host in (db2, db3):
        host.run("mkdir -p /opt/go")
        copy(host.path("/opt/go"), db1.path("/usr/bin/etcd"))
    unit = OTHER_UNIT.format(flags=f"--data-dir /root/etcd-data {as_flags(plaintext_settings(db2))}")
    db2.write("/etc/systemd/system/etcd3.service", unit.replace("/usr/bin", "/opt/go"))
    db2.run("systemctl enable etcd3 && systemctl start --no-block etcd3")
    start_by_hand(db3, "/opt/go/etcd")
    eventually(db1.run, "etcdctl put first day")
    replace_debians_etcd(db1)
    db2.write("/etc/systemd/system/etcd3.service", unit)
    db2.run("systemctl daemon-reload && systemctl restart --no-block etcd3")
    db3.end("etcd")
    start_by_hand(db3, "etcd")
    lab.write_to(db1, db2, db3)
    lab.wait_until_whole()


def identities(lab: Lab) -> list[tuple[str, str, str]]:
    listed = eventually(lambda: lab.call(lab[2], "cluster/member/list"))
    return sorted((listed["header"]["cluster_id"], member["ID"], member["name"]) for member in listed["members"])


def findings(host: Machine, flags: str = "") -> dict[str, dict]:
    report = json.loads(host.attempt(f"etcdctl doctor -w json {flags}").stdout)
    return {finding["id"]: finding for finding in report["findings"]}


def advised(host: Machine, finding: str, kind: str, flags: str = "") -> str:
    def find() -> str:
        found = findings(host, flags)
        remedies = found.get(finding, {}).get("remedies", [])
        commands = [remedy["command"] for remedy in remedies if remedy.get("kind") == kind]
        require(commands, f"doctor on {host.name} has no {finding} that advises {kind}: {json.dumps(found)}")
        return commands[0]

    return eventually(find)


def join(lab: Lab, host: Machine) -> str:
    token = token_in(lab[1].play("take-over-token", edit=lambda text: text.replace("db2", host.name), compared=False))
    host.play("take-over-join", token, compared=False)
    return token


def process(host: Machine) -> str:
    return host.run("systemctl show --value --property MainPID etcd")


def has_kept_writing(lab: Lab) -> None:
    lab.wait_until_whole()
    print(f"the longest pause of the writer was {lab.writer.take_pause()[0]:.1f} s")


def is_refused(lab: Lab, host: Machine, tls: ssl.SSLContext | None, port: int) -> None:
    try:
        with Client(host.address, tls, port=port) as client:
            client.connection.request("GET", "/version")
            status = client.connection.getresponse().status
    except ERRORS:
        return
    raise Failure(f"port {port} of {host.name} responds with {status} to a client with the old settings")


def enrol_writer(lab: Lab, name: str = "writer") -> None:
    """The writer changes to a certificate that a token has got, as an application's does."""
    host = lab[3]
    printed = host.run(f"etcd join {lab[1].token(f'--role client --name {name}')} --pki-dir /root/app")
    require("https://10.0.0.5:2379" in printed and "http://" not in printed, f"the application gets: {printed}")
    lab.become_client(
        *(host.path(f"/root/app/{file}") for file in ("ca.crt", f"clients/{name}.crt", f"clients/{name}.key"))
    )
    lab.is_whole(*lab.three())


@chapter
def ends_without_a_restart(lab: Lab, old_tls: ssl.SSLContext | None, way: str, name: str = "writer") -> None:
    db1 = lab[1]
    db1.fails(advised(db1, "transition", "finish-transition"), f"{WIRE} {way}")
    enrol_writer(lab, name)
    before = [process(host) for host in lab.three()]
    finish = "finish --seen-within 2s"
    eventually(db1.run, f"etcd cert transition {finish} --dry-run")
    db1.play("transition-finish", edit=lambda text: text.replace("finish", finish))
    is_closed(lab, old_tls)
    require([process(host) for host in lab.three()] == before, "a member has restarted")
    db1.run("etcd cert transition finish")
    db1.fails("etcd cert transition abort", "finish` has run")


def is_closed(lab: Lab, old_tls: ssl.SSLContext | None) -> None:
    for host in lab.three():
        for port in (2379, 2380):
            is_refused(lab, host, old_tls, port)
        # An application's new certificate is no member's either.
        is_refused(lab, host, lab.tls, 2380)
        host.fails("test -e /etc/etcd/pki/transition")
    members = lab[2].run("etcdctl member list")
    require("http://" not in members, f"the members are {members}")
    lab.is_whole(*lab.three())
    for host in lab.three():
        eventually(host.run, "etcdctl doctor")
        eventually(host.run, "test $(grep -c BEGIN /etc/etcd/pki/ca.crt) = 1")
        host.run("ls /var/backups/etcd-daily/etcd-*.db && systemctl is-enabled etcd")


@chapter
def renews_two_months_later(lab: Lab) -> None:
    subprocess.run(["cc", "-shared", "-fPIC", "-o", WORK / "clock.so", SOURCE / "tests/it/support/clock.c"], check=True)
    variables = {"LD_PRELOAD": "/usr/lib/clock.so", "CLOCK_OFFSET": "/etc/clock-offset"}
    lines = "".join(f"Environment={name}={value}\n" for name, value in variables.items())
    for host in lab.three():
        copy(host.path("/usr/lib"), WORK / "clock.so")
        host.write("/etc/clock-offset", "0")
        for unit in ("etcd", "etcd-issuer"):
            host.write(f"/etc/systemd/system/{unit}.service.d/clock.conf", f"[Service]\n{lines}")
        host.run("chmod 644 /usr/lib/clock.so /etc/clock-offset && systemctl daemon-reload && systemctl restart etcd")
        host.variables |= variables
    lab.ends_well(*lab.three())
    before = {host: host.certificates() for host in lab.three()}
    for host in lab.three():
        host.write("/etc/clock-offset", str(61 * 86400))

    def has_renewed(host: Machine) -> None:
        require(not set(host.certificates()) & set(before[host]), f"{host.name} has not renewed all its certificates")
        host.run("etcdctl endpoint health --cluster")

    for host in lab.three():
        eventually(has_renewed, host)


@chapter
def refuses_mistakes(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    db2.fails("etcd init", "db1 has been taken over already")
    printed = db1.run("etcd cert token create --role member --name etcd2 2>&1")
    require('no member is named "etcd2"' in printed, f"a token for a stranger gets no warning: {printed}")
    db1.run(printed.split("If you meant one of them, run `")[1].split("`")[0])
    db2.fails(f"etcd join {db1.token('--role member --name db3')}", 'this machine is the member "db2"')
    db2.fails(f"etcd join {db1.token('--role member --name db2')} --address 127.0.0.1", "leave out --address")
    db1.fails("etcd cert transition finish --accept-loss access", "db2 has not been taken over")
    db1.fails("etcd cert rotate-ca start", "transition")
    db3.end("etcd")
    db2.fails(f"etcd join {db1.token('--role member --name db2')}", "db3 is down")
    for host in (db2, db3):
        host.finds_nothing("/etc/etcd/pki /etc/etcd/pki-issuer -type f")
    keeps_a_stopped_member_from_starting_empty(lab)
    start_by_hand(db3, "etcd")
    lab.wait_until_whole()


def advises_first(host: Machine, finding: str, words: str) -> None:
    remedies = findings(host).get(finding, {}).get("remedies", [])
    require(remedies and words in json.dumps(remedies[0]), f"for {finding}, doctor on {host.name} advises {remedies}")


def keeps_a_stopped_member_from_starting_empty(lab: Lab) -> None:
    """Nothing on db3 knows where the member that a shell has started keeps its data."""
    db1, _, db3 = lab.three()
    for command in ("status", "finish"):
        db1.fails(f"etcd cert transition {command}", "if db3 has stopped, start it with the unit or the command line")
    eventually(advises_first, db1, "member-down", "start it with its old unit or command line")
    advises_first(db3, "service", "start that member as before")
    db3.fails(f"etcd join {db1.token('--role member --name db3')}", "start it with its old unit or command line")
    db3.fails(f"etcd join {db1.token('--role member --name db2')}", 'this token is for "db2". Only if "db2" has lost')
    advice = json.dumps(findings(db3)["join-unfinished"]["remedies"])
    require("first start that member with its old unit" in advice, f"doctor advises {advice}")
    db1.fails("etcd leave db2 --dry-run", "db3 is down: first restart etcd with the unit or the command line")


@chapter
def goes_back(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    for host in (db2, db3):
        join(lab, host)
    db1.fails("etcd cert transition abort", "use these CAs: db2, db3")
    command = db3.run("etcd cert transition abort").splitlines()[-1].strip()
    db3.spawn("etcd", command.replace("&& ", "&& exec "))
    lab.wait_until_whole()
    db2.run("etcd cert transition abort && systemctl is-enabled etcd3 && ! systemctl is-enabled etcd")
    db1.play("transition-abort")
    db1.run("systemctl is-enabled etcd2 && systemctl cat etcd | grep DAEMON_ARGS && etcdctl get first | grep day")
    for host in lab.three():
        host.finds_nothing("/etc/etcd /etc/systemd/system -name '*transition*' -o -name '*.key'")
        host.fails("systemctl is-active etcd-issuer")
    has_kept_writing(lab)


@chapter
def survives_a_power_loss_between_two_units(lab: Lab) -> None:
    """The machine dies while some of the member's files are old and some are new."""
    db1, db2 = lab[1], lab[2]
    token = db1.token("--role member --name db2 --can-issue")
    script = db2.path("/usr/lib/etcd/prepare-timers")
    text = script.read_text()
    script.write_text("#!/bin/sh\ntouch /root/halfway\nexec sleep 600\n")
    db2.spawn("join", f"etcd join {token}")
    eventually(db2.run, "test -e halfway")
    db2.kill()
    script.write_text(text)
    power_on(db2)
    db2.run("! systemctl start etcd && systemctl start etcd3 && ! systemctl is-active etcd3")
    found = findings(db2)
    require("join-unfinished" in found and "denied" not in found, f"doctor finds {found}")
    summary = found["join-unfinished"]["summary"]
    require(summary.startswith("`etcd join` is unfinished"), f"doctor says: {summary}")
    for command in ("etcd rejoin", "etcd cert transition status"):
        db2.fails(command, "`etcd join` has not finished on this machine; repeat that command")
    db2.run(f"etcd join {token}")
    before = process(db2)
    db2.run(f"etcd join {token}")
    require(process(db2) == before, "a repeated join has restarted the member")
    db2.run("systemctl start etcd3 && ! systemctl is-active etcd3 && test $(systemctl show -p Nice --value etcd) = 3")


@chapter
def keeps_old_clients_and_repairs_itself(lab: Lab) -> None:
    db1, db2, db3 = lab.three()
    db2.run("etcdctl --endpoints http://10.0.0.7:2379 get first")
    eventually(db3.run, "grep 10.0.0.6 /etc/etcd/pki/transition/old-clients.json")
    db3.run("systemctl stop etcd && rm -r /opt/etcd/data && etcd rejoin")
    findings(db1)
    seen = {client["address"] for client in json.loads(db1.run("etcd cert transition status -w json"))["old_clients"]}
    require(seen == {WIRE, db2.address}, f"the old clients are {seen}")
    lab.wait_until_whole()


def sees_a_sound_cluster(host: Machine) -> None:
    """Doctor reaches the members that have not been taken over, and expects their settings to differ."""
    found = findings(host)
    states = found["transition"]["evidence"]
    wrong = {"member-down", "settings-differ", "clients-refused"}
    require(len(states) == 3 and not wrong & set(found), f"doctor finds {found}")


def secure_plaintext(lab: Lab) -> None:
    plaintext_cluster_of_three_kinds(lab)
    db1, _, db3 = lab.three()
    before = identities(lab)
    lab.writer.take_pause()
    db1.run(advised(db1, "plaintext", "take-over"))
    refuses_mistakes(lab)
    goes_back(lab)
    db1.play("take-over")
    survives_a_power_loss_between_two_units(lab)
    eventually(sees_a_sound_cluster, db1)
    token = join(lab, db3)
    has_kept_writing(lab)
    require(identities(lab) == before, "an ID has changed")
    eventually(sees_a_sound_cluster, db1)
    for host in lab.three():
        host.run(f"etcd config show | grep -E '^{OWN_SETTING} +200 '")
    keeps_old_clients_and_repairs_itself(lab)
    with Client(db1.address) as connected:
        connected.put("open")
        db3.play("transition-status")
        require(
            advised(db3, "transition", "show-transition") == "etcd cert transition status", "doctor advises otherwise"
        )
    ends_without_a_restart(lab, None, "in plaintext")
    states = state_of(*lab.three())
    db1.run("etcd init --now")
    db3.run(f"etcd join {token} --now")
    is_as_before(states)
    renews_two_months_later(lab)


def issue_old_certificate(name: str, end: float, hosts: str = OLD_HOSTS) -> None:
    """One certificate for all members and both ports, as cfssl's examples have it."""
    (CLIENT / "ca.cnf").write_text(OPENSSL_CA)
    until = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(end))
    OUTSIDE.run(f"""cd {CLIENT} && touch index && openssl rand -hex 8 >serial &&
        openssl req -new -newkey rsa:2048 -nodes -subj /CN={name} -keyout member.key -out member.csr -addext 'subjectAltName={hosts}' &&
        openssl ca -batch -notext -config ca.cnf -cert ca.crt -keyfile ca.key -in member.csr -out member.crt \
        -startdate 20200101000000Z -enddate {until}""")


def with_invalid_hosts() -> str:
    """The old hosts, and three that cfssl copies from its list. OpenSSL takes an empty name only in DER."""
    names = (LOAD_BALANCER, "*.db.example.org", "", "*", "10.0.0.0/8")
    entries = b"".join(bytes([0x87, 4, 10, 0, 0, number]) for number in (5, 6, 7))
    entries += b"".join(bytes([0x82, len(name)]) + name.encode() for name in names)
    return f"DER:30{len(entries):02x}{entries.hex()}"


def give_old_certificate(host: Machine, directory: str = "/etc/etcd/ssl") -> None:
    """The members' settings name the files of the writer, whose own copies stay on the workstation."""
    for ending in ("crt", "key"):
        host.write(f"{directory}/writer.{ending}", (CLIENT / f"member.{ending}").read_text())


@chapter
def centos_cluster_with_own_ca(lab: Lab) -> None:
    lab.layers = [LAYERS / "guest"]
    make_old_certificates()
    lab.load_certificate()
    use_old_gateway(lab)
    hosts = [new_centos_host(lab, number) for number in (1, 2, 3)]
    eventually(hosts[0].ask, "put first day")
    issue_old_certificate("etcd", time.time() + 2 * 86400)
    for host in hosts:
        give_old_certificate(host)
        host.append("/etc/etcd/etcd.conf", "ETCD_CLIENT_CERT_AUTH=true", "ETCD_LISTEN_METRICS_URLS=http://0.0.0.0:2381")
        host.play("yum-replace", compared=False)
    lab.write_to(*hosts)
    lab.is_whole(*hosts)


def enable_authentication(lab: Lab) -> None:
    for command in (
        "user add root:secret",
        "user grant-role root root",
        "user add etcd --no-password",
        "user grant-role etcd root",
    ):
        lab[1].ask(command)
    lab[1].ask("auth enable")
    lab.is_whole(*lab.three())


def serves_name(lab: Lab, name: str) -> None:
    for host in lab.three():
        try:
            Client(host.address, lab.tls, name).connection.close()
        except ERRORS as error:
            raise Failure(f"{host.name} is not valid for {name}: {error!r}") from error


@chapter
def refuses_unfit_cas(host: Machine) -> None:
    """Another certificate for the CA's key stands in for a CA with that limit."""
    limited = "openssl req -x509 -key ca.key -subj /CN=ca -days 9 -addext basicConstraints=critical,CA:true,pathlen:0"
    host.write("/root/limited.crt", OUTSIDE.run(f"cd {CLIENT} && {limited} 2>/dev/null"))
    host.fails("etcd init --old-ca-key /root/ca-key.pem --old-ca limited.crt", "Without --old-ca-key")
    host.fails("etcd init --old-ca-key /etc/etcd/ssl/writer.key", "has not signed")
    host.finds_nothing("/etc/etcd/pki /etc/etcd/pki-issuer -type f")


def secure_own_ca(lab: Lab) -> None:
    """With the old CA's key and authentication, and under kube-apiserver if there is one."""
    centos_cluster_with_own_ca(lab)
    db1, db2, db3 = lab.three()
    enable_authentication(lab)
    controller = Controller() if os.environ.get("KUBERNETES_DIR") else None
    if controller:
        start_api_server(lab.three())
        eventually(controller.create)
        controller.start()
    else:
        print("LEFT OUT: kube-apiserver, which `.ci/run release transition` adds")
    before, old_tls = identities(lab), lab.tls
    db1.write("/root/ca-key.pem", (CLIENT / "ca.key").read_text())
    require(advised(db1, "certificate", "take-over", f"{OLD_CA} --endpoints https://10.0.0.5:2379"), "no command")
    refuses_unfit_cas(db1)
    lab.writer.take_pause()
    db1.play("take-over-with-key")
    for host in (db2, db3):
        join(lab, host)
    has_kept_writing(lab)
    db1.finds_nothing("/etc/etcd/pki /etc/etcd/pki-issuer -type f -exec cmp -s /root/ca-key.pem {} ';' -print")
    for name in (LOAD_BALANCER, "any.db.example.org"):
        serves_name(lab, name)
    OUTSIDE.run("curl --silent --fail --noproxy '*' http://10.0.0.6:2381/health")
    # The old CA must not vouch for new clients.
    db1.fails(f"openssl verify -purpose sslclient -CAfile /etc/etcd/ssl/ca.crt -untrusted {ADMIN} {ADMIN}")
    if controller:
        controller.has_lost_nothing(lab.three())
        print(f"the longest pause of the API server's writes was {controller.longest_pause:.1f} s")
        subprocess.run(["pkill", "--signal", "KILL", "kube-apiserver"], check=True)
    old_ca = (CLIENT / "ca.crt").read_text()
    ends_without_a_restart(lab, old_tls, 'with the old certificate "etcd"', "etcd")
    CLIENT_FILES[0].write_text(old_ca)
    lab.load_certificate()
    serves_name(lab, LOAD_BALANCER)
    require(identities(lab) == before, "an ID has changed")
    lab.ends_well(*lab.three())


def debian_cluster_with_own_ca(lab: Lab) -> None:
    make_old_certificates()
    lab.load_certificate()
    for number in (1, 2, 3):
        settings = old_settings(lab.new_host(number, LAYERS / "guest"), "TRUSTED_CA")
        new_debian_host(lab, number, [*settings, "ETCD_CLIENT_CERT_AUTH=true", "ETCD_PEER_CERT_ALLOWED_CN=etcd"])
    eventually(lab[1].ask, "put first day")
    for host in lab.three():
        replace_debians_etcd(host)
    lab.write_to(*lab.three())
    lab.is_whole(*lab.three())
    enable_authentication(lab)


@chapter
def denies_the_old_admin(lab: Lab) -> None:
    """The old CA has issued a certificate with the name of ours, and the cluster has no such user."""
    db1 = lab[1]
    OUTSIDE.run(f"""cd {CLIENT} && openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=admin -CA ca.crt -CAkey ca.key \
        -addext basicConstraints=CA:false -keyout old-admin.key -out old-admin.crt""")
    files = (CLIENT_FILES[0], CLIENT / "old-admin.crt", CLIENT / "old-admin.key")
    users = db1.ask("user list")
    for command in ("etcd init --name db1 --address 10.0.0.5 --now && etcdctl get first", "etcd cert transition abort"):
        db1.run(command)
        lab.wait_until_whole()
        for host in lab.three():
            OUTSIDE.fails(host.etcdctl("get first", files), "permission denied")
        require(db1.ask("user list") == users, f"`{command}` has changed the users")


@chapter
def follows_a_renewal_behind_the_sandbox(host: Machine) -> None:
    end = time.time() + 400 * 86400
    issue_old_certificate("etcd", end)
    give_old_certificate(host, IN_A_HOME)
    date = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(end))
    eventually(host.run, f"etcd cert transition status | grep -F '{IN_A_HOME}/writer.crt expires at {date}'")


def secure_without_key(lab: Lab) -> None:
    debian_cluster_with_own_ca(lab)
    lab[3].run(f"""install -d -m 755 /home/ops && cp -a /etc/etcd/ssl {IN_A_HOME} &&
        sed -i 's|/etc/etcd/ssl|{IN_A_HOME}|' /etc/default/etcd && systemctl restart etcd""")
    lab.wait_until_whole()
    denies_the_old_admin(lab)
    old_tls = lab.tls
    lab.writer.take_pause()
    lab[1].run("etcd init --name db1 --address 10.0.0.5 --now")
    for number in (2, 3):
        join(lab, lab[number])
    follows_a_renewal_behind_the_sandbox(lab[3])
    has_kept_writing(lab)
    users = lab[1].ask("user list")
    ends_without_a_restart(lab, old_tls, 'with the old certificate "etcd"', "etcd")
    require(lab[1].run("etcdctl user list").split() == users.split() == ["etcd", "root"], "a user has been added")
    lab.ends_well(*lab.three())


def secure_after_expiry(lab: Lab) -> None:
    """Only the members' certificates have expired, so the writer returns by itself."""
    debian_cluster_with_own_ca(lab)
    db1, db2, db3 = lab.three()
    before, old_tls = identities(lab), lab.tls
    issue_old_certificate("etcd", time.time() - 3600, with_invalid_hosts())
    for host in lab.three():
        give_old_certificate(host)
        host.run("systemctl restart --no-block etcd")
    db1.write("/root/ca-key.pem", (CLIENT / "ca.key").read_text())
    require(advised(db1, "certificate", "take-over") == "etcd init", "doctor advises another command")
    printed = db1.play("take-over-with-key", compared=False)
    require(re.search("votes once a majority", printed), f"`etcd init` prints: {printed}")
    require('not valid: "", "*", "10.0.0.0/8"' in printed, f"`etcd init` does not list the invalid names: {printed}")
    db2.fails("etcd init", "db1 has been taken over already")
    db1.fails("etcd cert transition abort", "old certificates have expired")
    for host in (db2, db3):
        join(lab, host)
    lab.is_whole(*lab.three())
    ends_without_a_restart(lab, old_tls, 'with the old certificate "etcd"', "etcd")
    require(identities(lab) == before, "an ID has changed")
    renews_two_months_later(lab)


@chapter
def sole_member_under_the_tutorials_unit(lab: Lab) -> None:
    """It runs as root on localhost, with its data in /default.etcd, and its unit has overwritten the package's."""
    host = lab.new_host(4)
    host.nspawn_options = [f"--bind-ro={BUILT / 'first'}:/srv/etcd"]
    host.write("/usr/lib/systemd/system/etcd.service", OTHER_UNIT.format(flags=""))
    power_on(host)
    host.run("systemctl enable --now etcd && etcdctl put first day")
    host.fails("etcd init", "reinstall")
    printed = host.run("dpkg --install /srv/etcd/*.deb && etcd init 2>&1")
    require("as the user root" in printed, f"the plan does not name the member's user: {printed}")
    host.run("etcdctl --endpoints http://localhost:2379 get first | grep day")
    host.fails("etcd cert transition finish", "in plaintext")
    host.run("etcd cert transition finish --accept-loss access && etcdctl get first | grep day")
    host.fails("etcdctl --endpoints http://localhost:2379 get first")
    host.run(f"etcd init --address {host.address} --now && etcdctl get first | grep day")
    eventually(host.run, "etcdctl doctor")
    host.play("take-over-user")
    host.run(f'grep -w "^Uid:.$(id -u etcd)" /proc/{process(host).strip()}/status')
    host.run("etcdctl get first | grep day && systemctl start etcd-backup")
    eventually(host.run, "etcdctl doctor")
    host.destroy()
    del lab.machines[4]


@chapter
def mends_two_first_members(lab: Lab) -> None:
    """db2 cannot reach db1 when both run `etcd init`, so each creates CAs."""
    db1, db2 = lab[1], lab[2]
    db1.run("etcd init && systemctl stop etcd etcd-issuer")
    db2.run("etcd init --accept-loss quorum")
    db1.run("systemctl start etcd")
    lab.wait_until_whole()
    db1.fails("etcd cert transition status", "db2 has CAs of its own")
    db2.fails(f"etcd join {db1.token('--role member --name db2')}", "run `etcd cert transition abort` here")
    db2.run("etcd cert transition abort")
    join(lab, db2)
    db1.run("etcd cert transition status")


@chapter
def joins_twice_and_at_once(lab: Lab) -> None:
    """db2 goes back, and then joins at the same moment as db3."""
    db1, db2, db3 = lab.three()
    serial = OUTSIDE.run(f"openssl x509 -noout -serial -in {db2.path('/etc/etcd/pki/peer.crt')}").split("=")[1].strip()
    db2.run("etcd cert transition abort")
    lab.wait_until_whole()
    tokens = {host: db1.token(f"--role member --name {host.name} --can-issue") for host in (db2, db3)}
    with ThreadPoolExecutor() as pool:
        printed = list(pool.map(lambda host: host.run(f"etcd join {tokens[host]} 2>&1"), tokens))
    waited = [text for text in printed if "waiting until another member has restarted" in text]
    db3.run("test -d /var/lib/etcd/default.etcd/set-aside")
    require(len(waited) == 1, f"the joins have not taken turns: {printed}")
    require(db1.run("etcdctl lease list").startswith("found 0 leases"), "a join has left its lease")
    eventually(OUTSIDE.run, f"openssl crl -noout -text -in {db1.path('/etc/etcd/pki/peer.crl')} | grep -i {serial}")
    has_kept_writing(lab)


@chapter
def starts_the_service_by_mistake(lab: Lab) -> None:
    """The package cannot know of db3's member, which was started after the installation and has stopped."""
    db3 = lab[3]
    db3.end("etcd")
    db3.run("systemctl start etcd && systemctl stop etcd")
    start_by_hand(db3, "etcd")
    lab.wait_until_whole()


def secure_twice(lab: Lab) -> None:
    plaintext_cluster_of_three_kinds(lab)
    starts_the_service_by_mistake(lab)
    mends_two_first_members(lab)
    joins_twice_and_at_once(lab)
    ends_without_a_restart(lab, None, "in plaintext")
    lab[1].run("etcd leave db2 --dry-run")


@chapter
def replaces_no_member_before_the_end(lab: Lab) -> None:
    """db3 has lost its member, and its service has bootstrapped another cluster."""
    db1, db2, db3 = lab.three()
    db3.end("etcd")
    db3.run("rm -r /opt/etcd/data && systemctl start etcd")
    lab.hosts[:] = [db1, db2]
    token = db1.token("--role member --name db3 --can-issue")
    for command in ("rejoin", "join"):
        db3.fails(f"etcd {command} {token} --force", "`etcd leave db3` and then `etcd cert transition finish`")
    advice = json.dumps(findings(db2)["member-down"]["remedies"])
    require(
        "etcd cert transition status" in advice and "join -" not in advice and "token create" not in advice,
        f"doctor advises {advice}",
    )
    db2.fails("etcd cert transition status", "if it is lost, run `etcd leave db3`")
    db2.run("etcd leave db3")
    seen = {client["address"] for client in json.loads(db1.run("etcd cert transition status -w json"))["old_clients"]}
    require(seen == {WIRE}, f"the old clients are {seen}")
    db1.run("etcd cert transition finish --accept-loss access")
    db3.run(f"etcd config set {OWN_SETTING}=200")
    db3.run(f"etcd join {db1.token('--role member --name db3 --can-issue')} --force --now")


@chapter
def returns_after_a_power_cut(lab: Lab) -> None:
    lab.ends_well(*lab.three())
    for host in lab.three():
        host.kill()
    power_on(*lab.three())
    lab.is_whole_again()
    for host in lab.three():
        eventually(host.run, "etcdctl doctor")
        found = findings(host)
        require("clients-refused" not in found, f"doctor on {host.name} finds {found.get('clients-refused')}")


def secure_with_a_lost_member(lab: Lab) -> None:
    plaintext_cluster_of_three_kinds(lab)
    db1, db2, _ = lab.three()
    db1.run("etcd init")
    join(lab, db2)
    db2.run("systemctl stop etcd && rm -r /root/etcd-data/member")
    db2.run(f"etcd rejoin {db1.token('--role member --name db2 --can-issue')}")
    lab.wait_until_whole()
    replaces_no_member_before_the_end(lab)
    enrol_writer(lab)
    is_closed(lab, None)
    returns_after_a_power_cut(lab)


def secure_other_setups(lab: Lab) -> None:
    """The package's unit runs peers with --peer-auto-tls, and serves TLS to clients that have no certificate."""
    sole_member_under_the_tutorials_unit(lab)
    make_old_certificates()
    lab.tls = old_tls = ssl.create_default_context(cafile=CLIENT / "ca.crt")
    hosts = lab.booted(1, 2, 3)
    for host in hosts:
        copy(host.path("/etc/etcd/ssl"), CLIENT)
        settings = [line for line in old_settings(host, "CA") if not re.match("ETCD_(CA|PEER_[A-Z]+)_FILE", line)]
        host.append("/etc/etcd/etcd.conf", *settings, "ETCD_PEER_AUTO_TLS=true")
        host.run(
            "chown -R etcd: /etc/etcd/ssl && chmod 600 /etc/etcd/ssl/*.key && systemctl enable --now --no-block etcd"
        )
    eventually(hosts[0].ask, "put first day")
    lab.write_to(*hosts)
    lab.is_whole(*hosts)
    hosts[0].fails("etcd init", "--old-ca")
    hosts[0].run("etcd init --old-ca /etc/etcd/ssl/ca.crt")
    for host in hosts[1:]:
        join(lab, host)
    has_kept_writing(lab)
    hosts[0].fails("etcd cert transition abort --dry-run", "use these CAs: db2, db3")
    hosts[2].run("etcd cert transition abort --dry-run")
    ends_without_a_restart(lab, old_tls, "without a certificate")
    lab.ends_well(*hosts)
