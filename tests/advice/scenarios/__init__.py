from scenario import SCENARIOS

from . import backups, certificates, machines, members, storage

__all__ = ["SAMPLE", "SCENARIOS", "backups", "certificates", "machines", "members", "storage"]

SAMPLE = {
    "package": ["old-backup", "wiped-disk"],
    "yaml": ["growing-history", "open-key"],
    "flags": ["stopped-member", "lost-quorum"],
}
