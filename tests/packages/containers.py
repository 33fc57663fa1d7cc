"""Runs an image as a container engine does: its entrypoint, user, variables and directory, with volumes.

buildah only unpacks it, since `buildah run` ignores the entrypoint and gives no container an address of its own.
The caller is root, and the first process of its own network, mount and PID namespaces: what it starts ends with it.
"""

import json
import os
import pathlib
import shlex
import signal
import subprocess
import tempfile

from waiting import poll

TIMEOUT = 180


def system(*words):
    subprocess.run(words, check=True)


def eventually(what, attempt):
    """Returns the first result of `attempt` that is true."""
    return poll(what, attempt, TIMEOUT, pause=0.2)


class Image:
    """FOLDER has the files in `root`, and what `buildah inspect` prints in `inspect.json`."""

    def __init__(self, folder):
        self.folder = pathlib.Path(folder)
        self.root = (self.folder / "root").resolve()
        self.config = json.loads((self.folder / "inspect.json").read_text())["OCIv1"]["config"]
        self.hosts = self.folder / "hosts"
        self.hosts.write_text("127.0.0.1 localhost\n")
        self.hosts.chmod(0o644)

    def volume(self, target):
        """A new volume, with the owner and mode of the image's directory, or else root's."""
        path = pathlib.Path(tempfile.mkdtemp(dir=self.folder))
        path.chmod(0o755)
        if (model := self.root / target.lstrip("/")).exists():
            os.chown(path, model.stat().st_uid, model.stat().st_gid)
            path.chmod(model.stat().st_mode)
        return path


class Container:
    """`entrypoint` is Kubernetes' `command`, `volumes` maps paths inside to the host's, `network` is a namespace.

    A path inside that ends in `:ro` is mounted read-only.
    """

    def __init__(self, image, arguments=(), *, entrypoint=None, volumes=None, variables=None, network=None, stdin=None):
        self.image, self.network = image, network
        anonymous = {target: image.volume(target) for target in image.config["Volumes"].keys() - (volumes or {}).keys()}
        self.volumes = anonymous | (volumes or {})
        self.variables = [*image.config["Env"], *(f"{name}={value}" for name, value in (variables or {}).items())]
        self.command = [*(entrypoint or image.config["Entrypoint"]), *arguments]
        self.log = pathlib.Path(tempfile.mkdtemp(dir=image.folder)) / "log"
        with self.log.open("w") as log:
            self.process = subprocess.Popen(self._launcher(self.command), stdin=stdin, stdout=log, stderr=log)

    def _launcher(self, command):
        root, config = self.image.root, self.image.config
        steps = []
        for target, source in sorted(
            {"/dev": pathlib.Path("/dev"), "/etc/hosts": self.image.hosts, **self.volumes}.items()
        ):
            inside = root / target.lstrip("/").removesuffix(":ro")
            inside.mkdir(parents=True, exist_ok=True) if source.is_dir() else inside.touch()
            steps.append(["mount", "--rbind", *(["--read-only"] if target.endswith(":ro") else []), source, inside])
        (root / "proc").mkdir(exist_ok=True)
        steps.append(["mount", "-t", "proc", "proc", root / "proc"])
        user, group = config["User"].split(":")
        enter = [f"--root={root}", f"--wd={config['WorkingDir']}", f"--setgid={group}", f"--setuid={user}"]
        steps.append(["exec", "env", "-i", *self.variables, "/usr/bin/unshare", *enter, "--", *command])
        script = " && ".join(shlex.join(map(str, step)) for step in steps)
        network = ["nsenter", f"--net=/run/netns/{self.network}"] if self.network else []
        return [*network, "unshare", "--mount", "--pid", "--fork", "sh", "-c", script]

    def run(self, *command):
        """As `docker exec`: the output if the command succeeds, otherwise None."""
        assert self.process.poll() is None, f"{self.command} has ended:\n{self.output()}"
        done = subprocess.run(self._launcher(command), check=False, capture_output=True, text=True, timeout=TIMEOUT)
        return done.stdout.strip() if done.returncode == 0 else None

    def output(self):
        return self.log.read_text()

    def wait(self, code=0):
        assert self.process.wait(TIMEOUT) == code, (
            f"{self.command} ended with {self.process.returncode}:\n{self.output()}"
        )
        return self.output()

    def pid(self):
        return int(subprocess.check_output(["pgrep", "--parent", str(self.process.pid)]))

    def stop(self):
        os.kill(self.pid(), signal.SIGTERM)
        self.wait()
