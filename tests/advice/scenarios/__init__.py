from scenario import SCENARIOS

from . import addresses, backups, cert_commands, certificates, expiries, images, machines, members, storage

__all__ = [
    "SAMPLE",
    "SCENARIOS",
    "addresses",
    "backups",
    "cert_commands",
    "certificates",
    "expiries",
    "images",
    "machines",
    "members",
    "storage",
]

# For the package, tests/packages/stories/life.py has old-backup and wiped-disk on a cluster that it forms anyway.
SAMPLE = {
    "yaml": ["growing-history", "open-key"],
    "flags": ["stopped-member", "lost-quorum"],
}
