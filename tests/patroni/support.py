"""Commands, daemons and waiting."""

import pathlib
import shlex
import subprocess
import time

from waiting import poll

WORK = pathlib.Path.cwd()
TIMEOUT = 120


class Failure(Exception):
    pass


def require(condition, otherwise):
    if not condition:
        raise Failure(otherwise)


def run(command):
    """Returns what the command prints; a failure names the command and has all of its output."""
    words = shlex.split(command)
    done = subprocess.run(
        words, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=2 * TIMEOUT, check=False
    )
    with open(WORK / "commands.log", "a") as log:
        log.write(f"{time.strftime('%T')} $ {command}\n{done.stdout}{done.stderr}")
    require(done.returncode == 0, f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
    return done.stdout


def fails(command):
    try:
        run(command)
    except Failure:
        return True
    return False


def eventually(what, attempt):
    """Repeats the attempt until it returns something true, and returns that."""
    return poll(what, attempt, TIMEOUT, pause=0.5, failure=Failure, retried=(Failure, OSError))


class Daemon(subprocess.Popen):
    """A process in the background, whose output is appended to NAME.log."""

    def __init__(self, name, command):
        self.log = WORK / f"{name}.log"
        with open(self.log, "a") as log:
            super().__init__(shlex.split(command), stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def wait_for(self, text):
        eventually(f"{self.log.name} has '{text}'", lambda: text in self.log.read_text() or self.poll() is not None)
        require(text in self.log.read_text(), f"{self.log.name} ends without '{text}':\n{self.log.read_text()}")

    def crash(self):
        require(self.poll() is None, f"the process of {self.log.name} has ended by itself")
        self.kill()
        self.wait()
