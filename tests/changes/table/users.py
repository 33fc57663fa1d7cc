"""Users, and the modes of the administrator's files."""

from change import NEW, change
from machine import Machine


@change("user", (NEW,), precedes_package=True)
def user_without_group(host: Machine) -> None:
    """a user etcd exists before the package, and no group etcd"""
    host.run("useradd --system --no-user-group --gid users etcd")


@change("user", (NEW,), precedes_package=True)
def login_user(host: Machine) -> None:
    """etcd is an ordinary user with a home directory before the package"""
    host.run("useradd --create-home --shell /bin/bash etcd")


@change("user permissions")
def user_root(host: Machine) -> None:
    """User=root"""
    host.drop_in("User=root")
    host.user = "root"


@change("user")
def another_user(host: Machine) -> None:
    """User= and Group= name another user"""
    host.run("useradd --system --user-group keeper")
    host.drop_in("User=keeper", "Group=keeper")
    host.user = "keeper"


@change("user")
def another_user_same_group(host: Machine) -> None:
    """only User= names another user"""
    host.run("useradd --system --user-group keeper")
    host.drop_in("User=keeper")
    host.user = "keeper"


@change("umask")
def umask_027(host: Machine) -> None:
    """only root can read the drop-ins"""
    host.umask = "027"
    host.drop_in("Environment=ETCD_SNAPSHOT_COUNT=10000")


@change("")
def settings_mode_600(host: Machine) -> None:
    """only root can read etcd.conf"""
    host.run("chmod 600 /etc/etcd/etcd.conf")
