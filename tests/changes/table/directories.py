"""The package's own directories: moved and linked, on a new file system, or deleted."""

from pathlib import Path

from change import NEW, Denial, change
from machine import ARCHIVE, DISK, Machine


def move_and_link(host: Machine, directory: str, parent: str = DISK) -> None:
    target = f"{parent}/{directory.strip('/').replace('/', '-')}"
    host.stop()
    host.run(f"mkdir -p {parent} && mv {directory} {target} && ln -s {target} {directory}")


def new_file_system(host: Machine, name: str) -> str:
    """A directory as mkfs leaves it."""
    host.run(f"mkdir {DISK}/{name} && mkdir -m 700 {DISK}/{name}/lost+found")
    return f"{DISK}/{name}"


def mount_anew(host: Machine, directory: str) -> None:
    """The files are copied to the new file system, whose top stays root's."""
    disk = new_file_system(host, f"for-{Path(directory).parent.name}-{Path(directory).name}")
    host.stop()
    host.run(f"find {directory} -mindepth 1 -maxdepth 1 -exec mv -t {disk} {{}} +")
    host.put("/etc/fstab", f"{disk} {directory} none bind 0 0")
    host.run(f"systemctl daemon-reload && mount {directory}")


def log_to_files(host: Machine) -> None:
    host.edit("LOG_OUTPUTS=/var/log/etcd/etcd.log", "AUDIT_LOG_OUTPUT=/var/log/etcd/audit.log")
    host.proofs.append("test -s /var/log/etcd/etcd.log && grep -q restarted /var/log/etcd/audit.log")


@change("state")
def state_moved_and_linked(host: Machine) -> None:
    """/var/lib/etcd is a link to another disk"""
    move_and_link(host, "/var/lib/etcd")


@change("state", (NEW,))
def state_linked_to_new_disk(host: Machine) -> None:
    """/var/lib/etcd is a link to the top of an empty file system"""
    host.run(f"rmdir /var/lib/etcd && ln -s {new_file_system(host, 'empty')} /var/lib/etcd")


@change("state")
def state_mounted(host: Machine) -> None:
    """a new file system is mounted at /var/lib/etcd"""
    mount_anew(host, "/var/lib/etcd")


@change("state", (NEW,))
def state_deleted(host: Machine) -> None:
    """/var/lib/etcd is deleted"""
    host.run("rm -r /var/lib/etcd")


@change("state permissions")
def state_given_to_root(host: Machine) -> None:
    """/var/lib/etcd was copied without its owners"""
    host.stop()
    host.run("chown -R root:root /var/lib/etcd")


@change("state")
def state_mode_755(host: Machine) -> None:
    """chmod 755 /var/lib/etcd"""
    host.run("chmod 755 /var/lib/etcd")


@change("state home", denied=Denial("/var/lib/etcd", ("ProtectHome=true", "/home"), gives_up=("ProtectHome",)))
def state_linked_into_home(host: Machine) -> None:
    """/var/lib/etcd is a link into /home"""
    move_and_link(host, "/var/lib/etcd", "/home")


@change("logs")
def logs_moved_and_linked(host: Machine) -> None:
    """/var/log/etcd is a link to another disk"""
    move_and_link(host, "/var/log/etcd")
    log_to_files(host)


@change("logs")
def logs_mounted(host: Machine) -> None:
    """a new file system is mounted at /var/log/etcd"""
    mount_anew(host, "/var/log/etcd")
    log_to_files(host)


@change("logs")
def logs_deleted(host: Machine) -> None:
    """/var/log/etcd and /var/log/etcd-issuer are deleted"""
    host.run("rm -r /var/log/etcd /var/log/etcd-issuer")
    log_to_files(host)


@change("archive")
def archive(host: Machine) -> None:
    """the archive is enabled"""
    host.enable(ARCHIVE)


@change("archive")
def archive_moved_and_linked(host: Machine) -> None:
    """/var/lib/etcd-archive is a link to another disk"""
    move_and_link(host, host.archive)
    host.enable(ARCHIVE)


@change("archive")
def archive_mounted(host: Machine) -> None:
    """a new file system is mounted at /var/lib/etcd-archive"""
    mount_anew(host, host.archive)
    host.enable(ARCHIVE)


@change("archive")
def archive_deleted(host: Machine) -> None:
    """/var/lib/etcd-archive is deleted"""
    host.run(f"rm -r {host.archive}")
    host.enable(ARCHIVE)


@change("etc")
def settings_moved_and_linked(host: Machine) -> None:
    """/etc/etcd is a link to another disk"""
    move_and_link(host, "/etc/etcd")


@change("etc")
def settings_mounted(host: Machine) -> None:
    """a new file system is mounted at /etc/etcd"""
    mount_anew(host, "/etc/etcd")


@change("all", (NEW,))
def settings_deleted(host: Machine) -> None:
    """/etc/etcd is deleted"""
    host.run("rm -r /etc/etcd && systemctl daemon-reload")
