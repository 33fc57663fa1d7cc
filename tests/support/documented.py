"""The procedures of the manual for Kubernetes and Compose. The folders of their tests have a link to this file."""

import re
import runpy
import shlex
from pathlib import Path

OUTPUTS = runpy.run_path(str(Path(__file__).resolve().parents[1] / "manual/outputs"))


def commands_of(page, word):
    """The first block of a page that has this word."""
    text = (Path(__file__).resolve().parents[2] / "docs" / page).read_text()
    blocks = re.findall(r"(?ms)^ *```sh [^\n]*\n(.*?)^ *```", text)
    return next(block for block in blocks if word in block)


def mismatch(section, run):
    """Passes the last command of a procedure to `run`, and says how the output differs from the manual, if it does."""
    [sample] = [sample for sample in OUTPUTS["all_samples"]() if sample.scope == section]
    printed = run(*shlex.split(sample.commands.splitlines()[-1]))
    reason = OUTPUTS["difference"](sample.shown, printed)
    return reason and f"{sample.location}: {reason}\nThe command printed:\n{printed}"
