//! What is found from a member's machine: its service, its issuer and its backups.

use std::fs::{self, File};
use std::time::{Duration, SystemTime};

use serde_json::{Value, json};

use super::{Operator, SERVING, advised, assert_has, finding};
use crate::support::clock::ClockOffset;
use crate::support::cluster::{Cluster, Plan, address};
use crate::support::process::Process;
use crate::support::server::{Kind, Server};
use crate::support::wait::eventually;

const HOUR: Duration = Duration::from_secs(3600);

/// One member with the settings of the package, below the operator's directory.
struct Machine {
    operator: Operator,
    server: String,
    issuer: String,
}

impl Machine {
    fn install() -> Self {
        let [client, peer, issuer] = [(); 3].map(|()| format!("https://{}", address::reserve()));
        let files =
            ["--cacert=pki/ca.crt", "--cert=pki/clients/admin.crt", "--key=pki/clients/admin.key"];
        let operator = Operator::new(&client, &files.map(String::from));
        operator.succeed(&format!(
            "etcd cert init --pki-dir pki --san {} --issuer {issuer}",
            address::host()
        ));
        let home = operator.home.dir().display().to_string();
        let server = format!(
            "etcd --pki-dir={home}/pki --member-file={home}/pki/member.json --data-dir=data \
             --listen-client-urls={client} --advertise-client-urls={client} --listen-peer-urls={peer} \
             --initial-advertise-peer-urls={peer} --initial-cluster=default={peer}"
        );
        let unit = format!(
            "[Service]\nWorkingDirectory={home}\nEnvironmentFile=-{home}/etcd.conf\nExecStart={server}\n"
        );
        operator.write("etcd.service", &unit);
        operator.write("etcd-issuer.service", "[Service]\n");
        for (unit, text, setting) in [
            ("etcd-backup", include_str!("../../../../systemd/etcd-backup.service"), "BACKUP_DIR"),
            (
                "etcd-archive",
                include_str!("../../../../systemd/etcd-archive.service"),
                "ETCDCTL_ARCHIVE",
            ),
        ] {
            operator.write(&format!("{unit}.service"), text);
            let drop_in =
                format!("[Service]\nEnvironmentFile=\nEnvironment={setting}={home}/{unit}\n");
            operator.write(&format!("{unit}.service.d/test.conf"), &drop_in);
        }
        let issuer =
            format!("etcd cert serve --pki-dir pki --listen {issuer} --endpoints {client}");
        Self { operator, server, issuer }
    }

    fn start(&self, line: &str) -> Process {
        Process::start(&mut self.operator.shell(&format!("exec {line}")))
    }
}

#[test]
fn a_default_installation_a_stopped_issuer_and_a_stale_snapshot() {
    let machine = Machine::install();
    let operator = &machine.operator;
    let mut issuer = machine.start(&machine.issuer);
    let _server = machine.start(&machine.server);
    let report = operator.until("a healthy member with an issuer", |report| {
        report["status"] == "ok" && report["checked"].to_string().contains("issuers")
    });
    for note in ["no-backup", "no-authentication", "history", "root-key"] {
        assert_eq!(finding(&report, note, "").unwrap()["severity"], "note");
    }
    issuer.kill();
    // It is found before the member's next poll.
    let report =
        operator.until("a report", |report| report["checked"].to_string().contains("issuers"));
    assert!(finding(&report, "issuer-down", "no issuer is left").is_some());

    let save = |name: &str| {
        operator
            .succeed(&format!("mkdir -p etcd-backup && etcdctl snapshot save etcd-backup/{name}"));
        File::options().write(true).open(operator.path(&format!("etcd-backup/{name}"))).unwrap()
    };
    operator.write("timers.target.wants/etcd-backup.timer", "");
    operator.finds("backup", "holds no backup");
    save("etcd-1.db").set_modified(SystemTime::now() - 72 * HOUR).unwrap();
    let damaged = save("etcd-2.db");
    damaged.set_len(damaged.metadata().unwrap().len() - 1).unwrap();
    let stale = operator.finds("backup", "is 3d old");
    assert_has(&stale["evidence"], "etcd-2.db cannot be restored");
    operator.follow_to_systemd(&stale, "systemctl", "start etcd-backup");
    save("etcd-3.db");

    let stopped = operator.finds("issuer-down", "");
    let text = operator.run("etcdctl doctor").stdout;
    assert_has(&text.lines().next().unwrap(), "machine");
    operator.follow_to_systemd(&stopped, "systemctl", "restart etcd-issuer");
    let _issuer = machine.start(&machine.issuer);
    let report = operator.loses(&["issuer-down", "backup", "no-backup"]);
    assert_has(&report["checked"], "etcd-backup (the last is");
}

#[test]
fn a_service_that_does_not_start_is_explained_from_its_files() {
    let machine = Machine::install();
    let operator = &machine.operator;
    let unit = fs::read_to_string(operator.path("etcd.service")).unwrap();
    operator.write("etcd.service", &unit.replace("/pki", "/not-made-yet"));
    let new = operator.finds("service", "never been started");
    operator.follow_to_systemd(&new, "systemctl", "enable --now etcd");
    operator.write("etcd.service", &unit);
    let mut server = machine.start(&machine.server);
    operator.write("etcd.conf", "ETCD_QUOTA_BACKEND_BYTE=1\n");
    operator.finds("setting-unknown", "did you mean ETCD_QUOTA_BACKEND_BYTES");
    let file = operator.path("etcd.yml");
    operator.write("etcd.yml", "tls-min-version: TLS1.3\n");
    let weaker = format!("ETCD_CONFIG_FILE={}\nETCD_TLS_MIN_VERSION=TLS1.2\n", file.display());
    operator.write("etcd.conf", &weaker);
    assert_has(&operator.finds("service", "would refuse its next start"), "remove the variable");
    operator.write("etcd.service", &format!("{} $ETCD_OPTS\n", unit.trim_end()));
    operator.write("etcd.conf", "ETCD_OPTS=--max-txn-ops=7\n");
    operator.loses(&["service", "setting-unknown"]);
    eventually("the member file", || operator.path("pki/member.json").exists().then_some(()));
    server.kill();
    let report = operator
        .until("a stopped service", |report| finding(report, "service", "no cause").is_some());
    assert_has(&finding(&report, "no-response", "").unwrap(), "nothing listens there");
    assert!(report["machines_may_fail"].is_null());

    operator.write("state", "ActiveState=activating\nSubState=start\n");
    assert_eq!(operator.finds("service", "The member is starting")["severity"], "warning");
    operator.write("state", "");

    operator.write("etcd.conf", "ETCD_HEARTBEAT_INTERVAL=0\n");
    operator.finds("service", "heartbeat-interval");
    operator.write("etcd.conf", "");
    for (file, words) in [("pki/server.key", "server.key"), ("data", "holds no usable store")] {
        fs::rename(operator.path(file), operator.path("away")).unwrap();
        operator.finds("service", words);
        fs::rename(operator.path("away"), operator.path(file)).unwrap();
    }

    let (_, peer) = machine.server.rsplit_once("https://").unwrap();
    let squatter = std::net::TcpListener::bind(peer).unwrap();
    let mut failed = machine.start(&machine.server);
    failed.wait_end();
    drop(squatter);
    operator.write("journal", &failed.output().join("\n"));
    operator.write("state", "ActiveState=failed\nSubState=failed\nStatusText=\n");
    let service = operator.finds("service", "already in use");
    assert_has(&service, "systemd reports the service as failed");
    operator.follow_to_systemd(&service, "systemctl", "restart etcd");
    let _server = machine.start(&machine.server);
    operator.write("state", SERVING);
    assert_has(&operator.loses(&["service", "no-response"])["checked"], "this machine's service");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_machine_of_a_dead_member_shows_the_cluster_and_its_lost_data() {
    let mut cluster = Cluster::start(Plan::of(3).steady()).await;
    let operator = Operator::of(&cluster, 2);
    let member = &cluster.members[2];
    let client = member.client_url();
    let peer = member.peer_url();
    let data = member.data();
    // As on the first machine of a packaged cluster, only the member file knows the others.
    let list = eventually("the member list", || {
        serde_json::from_str::<Value>(&operator.run("etcdctl member list -w json").stdout).ok()
    });
    let hex = |id: &Value| format!("{:x}", id.as_u64().unwrap());
    let members = list["members"].as_array().unwrap().iter();
    let members: Vec<_> =
        members.map(|it| json!({"id": hex(&it["ID"]), "peer-urls": it["peerURLs"]})).collect();
    let file = json!({"data-dir": data, "cluster": hex(&list["header"]["cluster_id"]), "name": "m2",
        "member": hex(&list["header"]["member_id"]), "history": "unnamed", "members": members});
    let file = operator.write("member.json", &file.to_string());
    let unit = format!(
        "[Service]\nExecStart=etcd --name=m2 --data-dir={} --listen-client-urls={client} \
         --advertise-client-urls={client} --initial-advertise-peer-urls={peer} --member-file={}\n",
        data.display(),
        file.display()
    );
    operator.write("etcd.service", &unit);
    cluster.kill(2);
    fs::rename(&data, data.with_extension("away")).unwrap();
    operator.until("the cluster and the cause", |report| {
        let service = finding(report, "service", "has no data");
        service.is_some_and(|service| advised(&service, "rejoin") == "etcd rejoin")
            && report["summary"].to_string().contains("2 of 3")
            && finding(
                report,
                "history",
                "if you restart a member now, the cluster has no quorum until that member is back",
            )
            .is_some()
    });
    fs::rename(data.with_extension("away"), &data).unwrap();
    cluster.restart(2).await;
    operator.loses(&["service", "member-down"]);
}

#[test]
fn an_archive_whose_agent_has_stopped() {
    let server = Server::start(&Kind::Ours);
    let clock = ClockOffset::new();
    let mut operator = Operator::new(&server.url(), &[]);
    operator.healthy();
    for (name, value) in clock.environment() {
        operator.set(&name, &value);
    }
    operator.set("ETCDCTL_ARCHIVE", "archive");
    operator.set("TMPDIR", &operator.path("").display().to_string());
    let agent =
        format!("exec {}", advised(&operator.finds("backup", "holds no backup"), "archive run"));
    let mut running = Process::start(&mut operator.shell(&agent));
    let unchecked = operator.loses(&["backup"])["not_checked"].to_string();
    let verify = unchecked.split('`').find(|text| text.contains("archive verify")).unwrap();
    operator.succeed(&format!("unset ETCDCTL_ARCHIVE; {verify}"));
    running.signal("TERM");
    running.wait_end();
    clock.set(HOUR);
    let silent = operator.finds("backup", "The last backup in archive is 1h");
    assert_has(&silent["remedies"][0], "Do not restart a running agent");
    assert_has(&silent["remedies"][1], "If no archive agent is running");
    let _running = Process::start(&mut operator.shell(&agent));
    operator.loses(&["backup"]);
}
