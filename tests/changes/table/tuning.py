"""Limits, priorities and further services, as guides to production advise them."""

from change import change
from machine import DISCOVERY, Machine


@change("")
def priorities(host: Machine) -> None:
    """Nice= and IOScheduling*="""
    host.drop_in("Nice=-10", "IOSchedulingClass=best-effort", "IOSchedulingPriority=0")


@change("")
def limits(host: Machine) -> None:
    """LimitNOFILE=, MemoryMax= and TasksMax="""
    host.drop_in("LimitNOFILE=40000", "MemoryMax=512M", "TasksMax=512")


@change("")
def restart_always(host: Machine) -> None:
    """Restart=always, and no limit on the start"""
    host.drop_in("Restart=always", "RestartSec=10s", "TimeoutStartSec=0")


@change("")
def type_simple(host: Machine) -> None:
    """Type=simple"""
    host.drop_in("Type=simple")


@change("")
def tuned_in_drop_in(host: Machine) -> None:
    """Environment= has timeouts, a quota and compaction"""
    timeouts = "ETCD_HEARTBEAT_INTERVAL=250 ETCD_ELECTION_TIMEOUT=1250"
    host.drop_in(f"Environment={timeouts} ETCD_QUOTA_BACKEND_BYTES=8589934592 ETCD_AUTO_COMPACTION_RETENTION=1")


@change("")
def discovery_service(host: Machine) -> None:
    """the discovery service runs beside the member"""
    host.enable(DISCOVERY)


@change("all")
def unit_copied(host: Machine) -> None:
    """systemctl edit --full, with another limit"""
    host.run(
        "sed s/^LimitNOFILE=.*/LimitNOFILE=40000/ /usr/lib/systemd/system/etcd.service >/etc/systemd/system/etcd.service"
    )
    host.run("systemctl daemon-reload")
    host.has_own_unit = True
