"""A host with the package, what its administrator does there, and what the checks must know of it afterwards."""

import json
import shutil
from pathlib import Path
from shlex import quote

from client import Json
from hosts import Host, eventually, require

MEMBER = "etcd.service"
ARCHIVE = "etcd-archive.service"
BACKUP = "etcd-backup.service"
DISCOVERY = "etcd-discovery.service"
ISSUER = "etcd-issuer.service"
RENEW = "etcd-renew.service"
# Another file system, which outlasts a reboot.
DISK = "/mnt/disk"
# The hosts have Python, but no curl. A second argument is the body of a PUT.
CURL = """python3 -c 'import sys, urllib.request as r
data = sys.argv[2].encode() if sys.argv[2:] else None
print(r.urlopen(r.Request(sys.argv[1], data, method="PUT" if data else "GET")).read().decode())'"""


class Machine(Host):
    """Its files are written from inside, because a link or a mount there means something else outside."""

    def __init__(self, layers: list[Path], subnet: int, number: int) -> None:
        super().__init__(layers, subnet, number)
        (self.folder / "disk").mkdir()
        self.nspawn_options.append(f"--bind={self.folder}/disk:{DISK}")
        # Where the member listens.
        self.ip, self.port = "127.0.0.1", 2379
        self.user = "etcd"
        self.data = "/var/lib/etcd/default.etcd"
        # Empty without our CA.
        self.pki = "/etc/etcd/pki"
        self.has_issuer = True
        self.backups = "/var/backups/etcd-daily"
        self.archive = "/var/lib/etcd-archive"
        self.services = {MEMBER}
        self.has_own_unit = False
        # For the files that the administrator creates.
        self.umask = "022"
        # Commands that must succeed whenever the member serves.
        self.proofs: list[str] = []
        # The arguments of `etcd config set`, and what it has printed.
        self.set_by_command = ""
        self.printed_by_set = ""

    def put(self, file: str, *lines: str) -> None:
        """Appends to the file, which need not exist."""
        text = "".join(f"{line}\n" for line in lines)
        self.run(f"umask {self.umask} && mkdir -p {Path(file).parent} && printf %s {quote(text)} >>{file}")

    def copy_program(self, program: str | Path) -> None:
        shutil.copy(program, self.path("/usr/local/bin"))

    def drop_in(self, *lines: str, unit: str = MEMBER) -> None:
        self.put(f"/etc/systemd/system/{unit}.d/override.conf", "[Service]", *lines)
        self.run("systemctl daemon-reload")

    def exec_start(self, *flags: str, program: str = "/usr/bin/etcd") -> None:
        self.drop_in("ExecStart=", " \\\n  ".join([f"ExecStart={program}", *flags]))

    def edit(self, *assignments: str) -> None:
        """Adds variables to etcd.conf, by their names without ETCD_."""
        self.put("/etc/etcd/etcd.conf", *(f"ETCD_{each}" for each in assignments))

    def config_set(self, *assignments: str) -> None:
        arguments = " ".join(assignments)
        self.set_by_command += f" {arguments}"
        self.printed_by_set += self.run(f"etcd config set {arguments} 2>&1")

    def connect_to(self, port: int) -> str:
        """With an endpoint, etcdctl needs to be told the certificates too. Gives the URL."""
        self.port = port
        url = self.variables["ETCDCTL_ENDPOINTS"] = f"https://{self.ip}:{port}"
        if self.pki:
            files = (f"{self.pki}/{file}" for file in ("ca.crt", "clients/admin.crt", "clients/admin.key"))
            self.variables |= zip(("ETCDCTL_CACERT", "ETCDCTL_CERT", "ETCDCTL_KEY"), files, strict=True)
        return url

    def enable(self, unit: str) -> None:
        self.run(f"systemctl enable {unit}")
        self.services.add(unit)

    def stop(self) -> None:
        self.run(f"systemctl stop {BACKUP} {' '.join(self.services)}")

    def show(self, name: str, unit: str = MEMBER) -> str:
        return self.run(f"systemctl show --value --property {name} {unit}").strip()

    def shows(self, name: str, beginning: str, unit: str = MEMBER) -> None:
        found = self.show(name, unit)
        require(found.startswith(beginning), f"on {self.name}, {unit} has {name}={found}, not {beginning}")

    def is_active(self, unit: str = MEMBER) -> None:
        self.shows("ActiveState", "active", unit)

    def now(self) -> str:
        """A place in the journal. With a cursor, the journalctl of systemd 252 drops the first line that matches."""
        return self.run("journalctl --sync && date +@%s.%6N").strip()

    def journal(self, unit: str, since: str, options: str = "") -> list[str]:
        read = f"journalctl --all --output=cat --unit={unit} --since={since} {options}"
        return self.run(f"journalctl --sync && {read}").splitlines()

    def has_logged(self, unit: str, since: str, *words: str) -> None:
        has_line = any(all(word in line for word in words) for line in self.journal(unit, since))
        require(has_line, f"on {self.name}, the journal of {unit} has no line with {words}")

    def whole_report(self, environment: str) -> Json:
        """On a busy machine, doctor may run out of time before it has looked at the units."""
        result = self.attempt(f"env {environment} etcdctl doctor -w json")
        require(result.stdout.startswith("{"), f"doctor on {self.name} prints no report: {result.stderr}")
        report: Json = json.loads(result.stdout)
        skipped = [each for each in report["not_checked"] if "services to files and ports" in each]
        require(not skipped, f"doctor on {self.name} has not checked {skipped}")
        return report

    def findings(self, *ids: str, environment: str = "") -> list[Json]:
        return [each for each in eventually(self.whole_report, environment)["findings"] if each["id"] in ids]

    def has_finding(self, naming: str, *ids: str) -> None:
        found = json.dumps(self.findings(*ids))
        require(naming in found, f"doctor on {self.name} has none of {ids} that names {naming}: {found}")

    def has_no_finding(self, *ids: str) -> None:
        found = self.findings(*ids)
        require(not found, f"doctor on {self.name} finds {json.dumps(found)}")

    def holds(self, key: str) -> None:
        """Each key has itself as its value."""
        found = self.run(f"etcdctl get --print-value-only {key}").strip()
        require(found == key, f"on {self.name}, the key {key} is {found!r}")

    def last_errors(self) -> list[str]:
        lines = self.attempt("journalctl --boot --all --output=cat --unit='etcd*'").stdout.splitlines()
        noise = ('{"level":"info"', "Start", "Stop", "Finished", "kept ", "etcd-backup-first.timer")
        lines = [line for line in lines if not line.startswith(noise) and "Deactivated successfully" not in line]
        return [f"journal of {self.name}: {line[:700]}" for line in lines[-6:]]
