"""image.py IMAGE ROOT-IMAGE GO-ETCD: the images in the place of the Go etcd's."""

import json
import os
import pathlib
import shutil
import subprocess
import sys
import urllib.request

from containers import Container, Image, eventually, system

image, root_image = map(Image, sys.argv[1:3])
go_etcd = sys.argv[3]
VOLUME, PKI = "/var/lib/etcd", "/etc/kubernetes/pki/etcd"
KUBEADM = f"""etcd --advertise-client-urls=https://127.0.0.1:2379 --cert-file={PKI}/server.crt --client-cert-auth=true
--data-dir={VOLUME} --feature-gates=InitialCorruptCheck=true --initial-advertise-peer-urls=https://127.0.0.1:2380
--initial-cluster=default=https://127.0.0.1:2380 --key-file={PKI}/server.key --listen-client-urls=https://127.0.0.1:2379
--listen-metrics-urls=http://127.0.0.1:2381 --listen-peer-urls=https://127.0.0.1:2380 --name=default
--peer-cert-file={PKI}/peer.crt --peer-client-cert-auth=true --peer-key-file={PKI}/peer.key
--peer-trusted-ca-file={PKI}/peer-ca.crt --snapshot-count=10000 --trusted-ca-file={PKI}/client-ca.crt
--watch-progress-notify-interval=5s""".split()


def fetch(url, body=None):
    try:
        return urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url, body, timeout=10).read()
    except OSError:
        return None


def write_go_store():
    store = image.folder / "go.etcd"
    with subprocess.Popen([go_etcd, f"--data-dir={store}"], env={}, stderr=subprocess.DEVNULL) as server:
        try:
            put = json.dumps({"key": "Zm9v", "value": "YmFy"}).encode()
            eventually("the Go etcd takes foo=bar", lambda: fetch("http://127.0.0.1:2379/v3/kv/put", put))
        finally:
            server.terminate()
    return store


def with_go_store(below, owner):
    volume = image.volume(VOLUME)
    shutil.copytree(go_store, volume / below, dirs_exist_ok=True)
    system("chown", "-R", f"{owner}:{owner}", volume)
    return volume


def serves_foo(container, *flags):
    assert eventually("foo is read", lambda: container.run("etcdctl", *flags, "get", "foo", "-w", "json")).count("YmFy")
    container.stop()


def programs_run():
    for word in ("etcd", "/usr/local/bin/etcd", "/usr/bin/etcd"):
        assert "etcd Version" in Container(image, [word, "--version"]).wait()
        assert "etcd Version" in Container(image, ["--version"], entrypoint=[word]).wait()
    for word in ("etcdctl", "etcdutl", "/usr/local/bin/etcdctl", "/usr/bin/etcdutl"):
        assert " version" in Container(image, [word, "version"]).wait()
    assert "etcd Version" in Container(image, ["--version"]).wait()
    assert "is not a valid flag" in Container(image, ["etcd"], entrypoint=["etcd"]).wait(1)
    discovery = Container(image, ["discovery", "serve"])
    eventually("discovery serves", lambda: fetch("http://127.0.0.1:8087/new?size=1"))
    discovery.stop()


def keeps_its_own_data():
    alone = Container(image)
    eventually("foo is written", lambda: alone.run("etcdctl", "put", "foo", "bar"))
    process = pathlib.Path(f"/proc/{alone.pid()}")
    assert (process / "comm").read_text() == "etcd\n" and "Uid:\t65532\t" in (process / "status").read_text()
    eventually("a snapshot is saved", lambda: alone.run("etcdctl", "snapshot", "save", "/tmp/foo.db") is not None)
    alone.stop()
    volume = alone.volumes[VOLUME]
    assert os.listdir(volume) == ["data"]
    serves_foo(Container(image, entrypoint=["/usr/bin/etcd"], volumes=alone.volumes))
    # Data that lies in the volume is found in spite of such a file.
    (volume / "etcd.yml").write_text("data-dir: /var/etcd/data\n")
    serves_foo(Container(image, ["--config-file=etcd.yml"], volumes=alone.volumes))
    Container(image, ["etcdutl", "snapshot", "restore", "/tmp/foo.db"], volumes=alone.volumes).wait()
    shown = Container(image, ["config", "show"], volumes=alone.volumes).wait()
    assert f"{VOLUME}/data and {VOLUME}/default.etcd each hold data" in shown


def finds_the_data_of_the_go_etcd():
    of_root = {VOLUME: with_go_store("default.etcd", 0)}
    assert "-root" in Container(image, volumes=of_root).wait(1)
    serves_foo(Container(root_image, ["/usr/local/bin/etcd"], volumes=of_root))
    serves_foo(Container(image, entrypoint=["etcd"], volumes={VOLUME: with_go_store(".", 65532)}))
    serves_foo(Container(root_image, volumes={"/default.etcd": with_go_store(".", 0)}))
    # An engine makes mount points in the container's own layer; here they are in the image.
    (root_image.root / "default.etcd").rmdir()
    volumes = {"/data": with_go_store(".", 65532), VOLUME: image.volume(VOLUME)}
    (volumes[VOLUME] / "etcd.yml").write_text("data-dir: /data\n")
    serves_foo(Container(image, ["etcd", "--config-file=etcd.yml"], volumes=volumes))


def runs_in_the_static_pod_of_kubeadm():
    volumes = {VOLUME: with_go_store(".", 0), PKI: root_image.volume(PKI)}
    Container(root_image, ["cert", "init", f"--pki-dir={PKI}"], volumes={PKI: volumes[PKI]}).wait()
    pod = Container(root_image, entrypoint=KUBEADM, volumes=volumes)
    for probe in ("livez", "readyz", "health"):
        eventually(f"{probe} passes", lambda probe=probe: fetch(f"http://127.0.0.1:2381/{probe}"))
    tls = [f"--cacert={PKI}/ca.crt", f"--cert={PKI}/clients/admin.crt", f"--key={PKI}/clients/admin.key"]
    serves_foo(pod, "--endpoints=https://127.0.0.1:2379", *tls)
    assert (volumes[VOLUME] / "set-aside").is_dir()


system("ip", "link", "set", "lo", "up")
go_store = write_go_store()
programs_run()
keeps_its_own_data()
finds_the_data_of_the_go_etcd()
runs_in_the_static_pod_of_kubeadm()
