"""Three hosts of one setup, and an operator who reads the advice there and follows it."""

import json
import random
import re
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from client import ERRORS, Client, Json, tls_context
from hosts import LAYERS, Failure, Host, eventually, power_on, require
from setups import Settings, Setup
from writer import Writer


def quoted_commands(text: str) -> list[str]:
    return re.findall(r"`([^`]+)`", text)


class HostCluster:
    def __init__(self, setup: type[Setup], subnet: int) -> None:
        self.subnet = subnet
        self.hosts: list[Host] = []
        self.setup = setup(self.hosts)
        self.writer = Writer()
        # What the writer and the checks identify themselves with.
        self.tls = None
        self.headers: dict[str, str] = {}
        self.booted_at = time.monotonic()
        self.transcript: list[str] = []
        # The kinds of advice that the present scenario has met.
        self.kinds: set[str] = set()
        self.doctor_flags = ""

    def new_host(self, number: int, *layers: Path) -> Host:
        host = Host([*layers, LAYERS / ("package" if self.setup.is_packaged else "programs")], self.subnet, number)
        host.append("/etc/hosts", *(f"10.0.{self.subnet}.{4 + each} host{self.subnet}{each}" for each in range(1, 5)))
        if not self.setup.is_packaged:
            host.run("useradd --system --home-dir /var/lib/etcd etcd")
        return host

    def prepare(self, *, with_members: bool) -> None:
        self.hosts += map(self.new_host, (1, 2, 3))
        power_on(*self.hosts)
        if with_members:
            self.setup.bootstrap()
        else:
            self.setup.install_all()
        if self.setup.has_tls:
            self.load_certificate()
        self.start_writer()
        if with_members:
            self.wait_until_whole()

    def start_writer(self) -> None:
        self.writer.start(lambda _: self.connect(random.choice(self.hosts.copy()), 3), 0.25, keeps_connection=False)

    def add_host(self, name: str) -> Host:
        host = self.new_host(4)
        host.name = name
        self.hosts.append(host)
        power_on(host)
        return host

    def discard(self, host: Host) -> None:
        self.hosts.remove(host)
        host.destroy()

    def destroy(self) -> None:
        self.writer.stopped.set()
        for host in self.hosts:
            host.destroy()

    def load_certificate(self) -> None:
        self.tls = tls_context(*map(self.hosts[0].path, self.setup.client_files))

    def log_in(self, name: str, password: str) -> None:
        with self.client(self.hosts[0], "a login") as client:
            client.log_in(name, password)
        self.headers = client.headers

    def connect(self, host: Host, timeout: float) -> Client:
        client = Client(host.address, self.tls, timeout=timeout)
        client.headers = self.headers
        return client

    @contextmanager
    def client(self, host: Host, purpose: str) -> Iterator[Client]:
        try:
            with self.connect(host, 10) as client:
                yield client
        except ERRORS as error:
            raise Failure(f"{host.name} does not serve {purpose}: {error!r}") from error

    def call(self, host: Host, path: str, **request: object) -> Json:
        with self.client(host, path) as client:
            return client.call(path, **request)

    def put(self, host: Host) -> None:
        with self.client(host, "a write") as client:
            self.writer.put(client)

    def check_writes(self, host: Host) -> None:
        with self.client(host, "a read") as client:
            lost = self.writer.lost(client)
        require(not lost, f"{host.name} lacks {len(lost)} of {len(self.writer.acknowledged)} acknowledged writes")

    def wait_until_whole(self, *hosts: Host) -> None:
        """These hosts, or else all, are the voters, and each takes writes and has all that were acknowledged."""
        voters = hosts or self.hosts

        def check() -> None:
            for host in voters:
                self.put(host)
                self.check_writes(host)
                members = self.call(host, "cluster/member/list")["members"]
                found = sorted((member.get("name", ""), member.get("isLearner", False)) for member in members)
                expected = sorted((each.name, False) for each in voters)
                require(found == expected, f"{host.name} has the members {members}")

        eventually(check)

    def check_voter(self, host: Host) -> None:
        require(not self.call(host, "maintenance/status").get("isLearner"), f"{host.name} is a learner")

    def member_id(self, host: Host) -> int:
        return int(eventually(lambda: self.call(host, "maintenance/status"))["header"]["member_id"])

    def remove(self, host: Host) -> None:
        command = f"etcdctl member remove {self.member_id(host):x}"
        eventually(lambda: self.hosts[0].run(command))

    def raise_corruption(self, host: Host) -> None:
        alarm = {"action": "ACTIVATE", "alarm": "CORRUPT", "memberID": str(self.member_id(host))}
        eventually(lambda: self.call(host, "maintenance/alarm", **alarm))

    def restart(self, host: Host) -> None:
        self.setup.stop(host)
        self.setup.start(host)
        self.wait_until_whole()

    def configure(self, settings: Settings, *hosts: Host) -> None:
        for host in hosts:
            self.setup.configure(host, settings)
            self.restart(host)

    def doctor(self, host: Host) -> Json:
        result = host.attempt(f"etcdctl doctor -w json {self.doctor_flags}")
        require(result.stdout.startswith("{"), f"doctor on {host.name} prints no report: {result.stderr}")
        return json.loads(result.stdout)

    def remedy(self, host: Host, finding: str, kind: str) -> Json:
        """Waits until doctor on this host has the finding, with advice of this kind."""

        def find() -> Json:
            findings = self.doctor(host)["findings"]
            for found in findings:
                for remedy in found["remedies"]:
                    if (found["id"], remedy.get("kind")) == (finding, kind):
                        return remedy
            shown = [json.dumps(each) for each in findings if each["severity"] != "note" or each["id"] == finding]
            raise Failure("\n".join([f"doctor on {host.name} has no {finding} that advises {kind}:", *shown]))

        return eventually(find)

    def advised(self, host: Host, finding: str, kind: str, *, has_command: bool = True) -> str:
        """The command of that advice, or an empty text where the setup has none."""
        remedy = self.remedy(host, finding, kind)
        self.kinds.add(kind)
        expected = "a command" if has_command else "no command"
        require(bool(remedy["command"]) == has_command, f"{finding} should have {expected} here: {remedy}")
        if not has_command:
            self.transcript.append(f"{host.name}: {remedy['text']}")
        return remedy["command"] or ""

    def wait_for_summary(self, host: Host, beginning: str) -> None:
        def check() -> None:
            summaries = [each["summary"] for each in self.doctor(host)["findings"]]
            require(any(each.startswith(beginning) for each in summaries), f"no {beginning!r} in {summaries}")

        eventually(check)

    def wait_until_gone(self, host: Host, *findings: str) -> None:
        def check() -> None:
            left = [each for each in self.doctor(host)["findings"] if each["id"] in (*findings, "no-response")]
            require(not left, f"doctor on {host.name} still finds {json.dumps(left)}")

        eventually(check)

    def hint_after(self, host: Host, cause: Callable[[], None]) -> str:
        """The command that the daemon logs when it ends. Any further one in that hint is a fallback."""
        earlier = len(self.setup.log(host))
        cause()

        def find() -> str:
            lines = [line for line in self.setup.log(host)[earlier:].splitlines() if '"hint":' in line]
            commands = [command for line in lines for command in quoted_commands(json.loads(line)["hint"])[:1]]
            require(commands, f"{host.name} logs no hint with a command")
            return commands[-1]

        command = eventually(find)
        if not self.setup.has_unit:
            eventually(lambda: host.check_ended("etcd"))
        return command

    def refusal(self, host: Host, refused: str, kind: str, word: str) -> str:
        """The command with this word in the error of a command that is refused."""
        result = host.attempt(refused)
        commands = [command for command in quoted_commands(result.stderr) if word in command]
        require(result.returncode and commands, f"`{refused}` does not advise {kind}: {result.stdout}{result.stderr}")
        self.kinds.add(kind)
        return commands[0]

    def command_in(self, printed: str, kind: str, beginning: str) -> str:
        """The first command with this beginning in a text, whether it is quoted or ends a line."""
        command = re.search(rf"(?:`|: +|\n +)({re.escape(beginning)}[^`\n]*)", printed)
        require(command, f"no `{beginning}` is advised in: {printed}")
        self.kinds.add(kind)
        return command[1]

    def follow(self, host: Host, command: str, typed: str | None = None, exit_code: int = 0) -> str:
        self.transcript.append(f"{host.name}# {command}")
        return host.run(command, typed, exit_code)

    def resolve(self, host: Host, finding: str, *kinds: str) -> None:
        for command in [self.advised(host, finding, kind) for kind in kinds]:
            self.follow(host, command)
        self.wait_until_gone(host, finding)

    @contextmanager
    def following(self, host: Host, command: str) -> Iterator[Path]:
        """Runs a command that does not end by itself, and gives the file with its output."""
        self.transcript.append(f"{host.name}# {command}")
        host.write("/root/advised.log", "")
        host.spawn("advised", command)
        yield host.path("/root/advised.log")
        host.end("advised")

    def follow_start(self, host: Host, job: str, command: str) -> None:
        """Without a unit, the command that starts a server keeps its terminal."""
        if self.setup.has_unit:
            self.follow(host, command)
        else:
            self.transcript.append(f"{host.name}# {command}")
            host.spawn(job, command)

    def stop_as_advised(self, host: Host, command: str) -> None:
        if command:
            self.follow(host, command)
        else:
            self.setup.stop(host)

    def restart_as_advised(self, host: Host, command: str) -> None:
        if command:
            self.follow(host, command)
        else:
            self.restart(host)
