"""The changes that administrators make. The modules are imported in the order in which a pair is applied."""

from importlib import import_module

from change import CHANGES

for module in ("users", "directories", "paths", "tls", "command_line", "tuning"):
    import_module(f"table.{module}")

# Pairs that every full run has: the helpers must follow settings that only root can read.
FIXED_PAIRS = [
    ("umask-027", "port-in-flags"),
    ("umask-027", "urls-in-flags-and-file"),
    ("umask-027", "certificates-in-flags"),
    ("umask-027", "pki-dir-in-flags"),
    ("settings-mode-600", "port-in-file"),
    ("settings-mode-600", "certificates-in-file"),
    ("settings-mode-600", "urls-in-flags-and-file"),
    ("user-root", "certificates-in-flags"),
    ("user-root", "archive"),
    ("another-user", "archive"),
    ("another-user", "discovery-service"),
    ("another-user", "state-moved-and-linked"),
]

__all__ = ["CHANGES", "FIXED_PAIRS"]
