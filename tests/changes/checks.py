"""What must hold on a machine after any change."""

from hosts import eventually, power_off, power_on, require
from machine import ARCHIVE, BACKUP, CURL, DISCOVERY, ISSUER, MEMBER, RENEW, Machine

FIRST_KEY = "first"
SANDBOX = {
    "ProtectSystem": "strict",
    "ProtectHome": "yes",
    "PrivateTmp": "yes",
    "PrivateUsers": "yes",
    "NoNewPrivileges": "yes",
    "CapabilityBoundingSet": "",
    "MemoryDenyWriteExecute": "yes",
    "RestrictNamespaces": "yes",
    "ProtectKernelTunables": "yes",
    "ProtectProc": "invisible",
}


def backups(host: Machine) -> set[str]:
    return set(host.attempt(f"stat --format='%n %y' {host.backups}/etcd-*Z.db").stdout.splitlines())


def has_backup(host: Machine) -> None:
    require(backups(host), f"{host.name} has no backup in {host.backups}")
    host.shows("ActiveState", "inactive", BACKUP)


def saves_backup(host: Machine) -> None:
    before = backups(host)
    # The first start may only join a run of the timer that has saved its file already.
    for _ in range(2):
        host.run(f"systemctl start {BACKUP}")
        if backups(host) - before:
            return
    require(False, f"{BACKUP} on {host.name} saves nothing in {host.backups}")


def renews(host: Machine) -> None:
    """No certificate is due, so the service's own command gets --force for one run."""
    command = [line for line in host.run(f"systemctl cat {RENEW}").splitlines() if line.startswith("ExecStart=")][-1]
    drop_in = f"/run/systemd/system/{RENEW}.d/zz-force.conf"
    before = host.run(f"cat {host.pki}/server.crt")
    host.put(drop_in, "[Service]", "ExecStart=", f"{command} --force")
    host.run(f"systemctl daemon-reload && systemctl start {RENEW} && rm {drop_in} && systemctl daemon-reload")
    require(host.run(f"cat {host.pki}/server.crt") != before, f"{RENEW} on {host.name} renews nothing in {host.pki}")


def archives(host: Machine, key: str) -> None:
    history = host.run(f"etcdctl archive history --archive {host.archive} {key}")
    require("PUT" in history, f"the archive of {host.name} lacks the key {key}: {history}")


def is_sandboxed(host: Machine, given_up: set[str]) -> None:
    units = {*host.services, BACKUP, RENEW, ISSUER} - ({MEMBER} if host.has_own_unit else set())
    for unit in units:
        lines = host.run(f"systemctl show --property {','.join(SANDBOX)} {unit}").splitlines()
        found = dict(line.split("=", 1) for line in lines)
        weaker = {name: value for name, value in found.items() if value != SANDBOX[name] and name not in given_up}
        require(not weaker, f"on {host.name}, {unit} has {weaker}")


def runs_as_its_user(host: Machine) -> None:
    for unit in host.services:
        user = host.run(f"stat --format=%U /proc/{host.show('MainPID', unit)}").strip()
        require(user == host.user, f"on {host.name}, {unit} runs as {user}, not as {host.user}")


def is_well(host: Machine, writer: Machine, key: str, given_up: set[str]) -> None:
    """The writer, which may be the host itself, writes the key."""
    for unit in {*host.services, *([ISSUER] if host.has_issuer else [])}:
        eventually(host.is_active, unit)
    if ARCHIVE in host.services:
        # A key that is older than the first snapshot has no history.
        eventually(host.run, f"etcdctl archive list --archive {host.archive} | grep restorable")
    eventually(writer.run, f"etcdctl put {key} {key}")
    for each in (FIRST_KEY, key):
        eventually(host.holds, each)
    saves_backup(host)
    host.run(f"systemctl start {RENEW}")
    if ARCHIVE in host.services:
        eventually(archives, host, key)
    if DISCOVERY in host.services:
        host.run(f"{CURL} http://127.0.0.1:8087/new")
    for proof in host.proofs:
        eventually(host.run, proof)
    failed = host.run("systemctl list-units --failed --plain --no-legend 'etcd*'")
    require(not failed, f"on {host.name}, units have failed:\n{failed}")
    host.has_no_finding("denied", "unit-failed", "log-failing")
    runs_as_its_user(host)
    is_sandboxed(host, given_up)


def stays_well(host: Machine, writer: Machine, given_up: set[str]) -> None:
    """Now, and after a reboot."""
    is_well(host, writer, "restarted", given_up)
    if host.pki:
        renews(host)
    power_off(host)
    power_on(host)
    is_well(host, writer, "rebooted", given_up)
    host.holds("restarted")
