//! `etcdutl import` on data directories of real etcd.

use std::fs;

use super::documented::documented;
use crate::support::cluster::{Cluster, Plan};
use crate::support::command::{err, etcdutl, succeeds};
use crate::support::http::send_form;
use crate::support::reference;
use crate::support::sample::{compare, populate, query, references, run, start, start_all};
use crate::support::server::{Kind, Server};

#[test]
#[ignore = "needs real etcd"]
fn an_imported_server_goes_on_where_the_old_one_stopped() {
    for real in references().into_iter().chain(reference::others().into_iter().map(Kind::Reference))
    {
        let mut source = start(&real);
        populate(&real, source.address());
        let home = tempfile::tempdir().unwrap();
        let from = source.home().join("data").display().to_string();
        let words = ["import", "--from", &from, "--data-dir=data"];
        let refused = etcdutl(home.path(), &words);
        let running = format!("is in use by etcd (process {})", source.process.pid());
        assert!(err(&refused).contains(&running), "{}", err(&refused));
        assert!(!home.path().join("data").exists());
        // etcd is killed right after these writes, so they are only in its WAL.
        for line in ["put last x", "del k1", "put last y", "role add later"] {
            let words: Vec<&str> = line.split(' ').collect();
            let more = ["--user=root:pw", "--endpoints", source.address()];
            let ended = run(&real, "etcdctl", &[&words[..], &more].concat());
            assert!(ended.status.success(), "{line}: {}", err(&ended));
        }
        let members = query(&real, source.address(), "member list")["members"][0]["ID"].clone();
        source.process.kill();
        let folders = [("/var/lib/etcd/default", &*from), ("/var/lib/etcd/new", "data")];
        let mut block = documented("alternatives.md", "etcdutl import", &folders);
        let said = succeeds(block.command.current_dir(home.path()));
        block.assert_shows(&said);
        let ours = Server::start_on(&Kind::Ours, home, &[]);
        source.restart();
        compare(&real, source.address(), ours.address());
        let [expected, got] = [&source, &ours].map(|one| query(&real, one.address(), "role list"));
        assert_eq!(expected, got);
        assert_eq!(query(&real, ours.address(), "member list")["members"][0]["ID"], members);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_cluster_is_imported_from_the_directory_of_one_member() {
    let folder = reference::folder();
    let daemon = folder.join("etcd").display().to_string();
    let real = Kind::Reference(folder);
    // Real etcd sends no heartbeat while it syncs, and an election would fail a write.
    let mut cluster = Cluster::found(Plan::of(3).paced(100, 2_000));
    for member in &mut cluster.members {
        // The wrapper runs real etcd instead of our daemon, which is its first argument.
        let shell = ["sh", "-c", "real=$0; shift; exec \"$real\" \"$@\" --bcrypt-cost=4", &daemon];
        member.by = shell.map(str::to_owned).to_vec();
    }
    start_all(&real, &mut cluster);
    let address = cluster.members[1].client_address();
    populate(&real, &address);
    let expected =
        ["endpoint hashkv", "member list"].map(|command| query(&real, &address, command));
    for member in 0..3 {
        cluster.stop(member);
        let member = &mut cluster.members[member];
        fs::rename(member.data(), member.home().join("old")).unwrap();
        member.by.clear();
    }
    let from = cluster.members[1].home().join("old").display().to_string();
    let line = ["import", "--from", &from, "--data-dir=data"];
    let refused = etcdutl(cluster.members[1].home(), &line);
    assert!(err(&refused).contains("on its own machine with --name NAME"), "{}", err(&refused));
    for member in &cluster.members {
        let name = format!("--name={}", member.name);
        let imported =
            etcdutl(member.home(), &[&line[..], &[&name, "--accept-loss=data"]].concat());
        assert!(imported.status.success(), "{}", err(&imported));
    }
    start_all(&real, &mut cluster);
    for member in &cluster.members {
        let address = member.client_address();
        let got = ["endpoint hashkv", "member list"].map(|command| query(&real, &address, command));
        assert_eq!(got, expected);
    }
}

/// Imports a stopped server's directory. Returns whether that succeeded, and the tool's stderr.
fn import(source: &Server, more: &[&str]) -> (bool, String) {
    let home = tempfile::tempdir().unwrap();
    let from = source.home().join("data");
    let words = ["import", "--data-dir=data", "--from", from.to_str().unwrap()];
    let ended = etcdutl(home.path(), &[&words[..], more].concat());
    assert_eq!(home.path().join("data").exists(), ended.status.success(), "{}", err(&ended));
    (ended.status.success(), err(&ended))
}

#[test]
#[ignore = "needs real etcd"]
fn keys_of_version_2_are_dropped_only_on_request() {
    let real = Kind::Reference(reference::patched());
    // Test with the v2 keys only in the WAL, and only in a `.snap` file.
    for snapshots in ["--snapshot-count=100000", "--snapshot-count=3"] {
        let mut source = Server::start_with(&real, "http", &["--enable-v2", snapshots]);
        let check =
            |source: &Server| etcdutl(source.home(), &["check", "v2store", "--data-dir=data"]);
        assert!(check(&source).status.success());
        for (method, key) in [("PUT", "dir/a"), ("PUT", "b"), ("PUT", "gone"), ("DELETE", "gone")] {
            let response =
                send_form(source.address(), method, &format!("/v2/keys/{key}"), "value=1");
            assert!(response.status < 300, "{}", response.body);
        }
        for _ in 0..10 {
            let put = run(&real, "etcdctl", &["put", "k", "v", "--endpoints", source.address()]);
            assert!(put.status.success(), "{}", err(&put));
        }
        // Stop gracefully, so that the database does not lag behind the last `.snap` file.
        source.process.signal("TERM");
        source.process.wait_end();
        let content = "v2 keys 2, v2 directories 1, v2 TTLs 0";
        let checked = check(&source);
        assert!(!checked.status.success() && err(&checked).contains(content), "{}", err(&checked));
        let folders = [("/var/lib/etcd/default", "data")];
        let mut block = documented("etcd-3.3.md", "etcdutl check", &folders);
        let counted = block.command.current_dir(source.home()).output().unwrap();
        assert_eq!(counted.status.code(), Some(1));
        block.assert_shows(&String::from_utf8_lossy(&counted.stdout));
        let (done, said) = import(&source, &[]);
        assert!(done && said.contains(&format!("roles 0, {content}")), "{said}");
        assert!(!said.contains("left behind"), "{said}");
        let (done, said) = import(&source, &["--drop-v2"]);
        assert!(done && said.contains(&format!("left behind: {content}")), "{said}");
        assert!(said.contains("imported revision 11 "), "{said}");
    }
}

#[test]
#[ignore = "needs real etcd"]
fn changes_of_members_that_were_refused_stay_refused() {
    for real in references() {
        let mut source = Server::start_with(&real, "http", &["--strict-reconfig-check=false"]);
        let own = query(&real, source.address(), "member list")["members"][0].clone();
        let name = own["name"].as_str().unwrap();
        let url = own["peerURLs"][0].as_str().unwrap();
        for (line, is_taken) in [
            (format!("add twin --peer-urls={url}"), false),
            ("update 1234 --peer-urls=http://127.0.0.1:3".to_owned(), false),
            ("add first --learner --peer-urls=http://127.0.0.1:4".to_owned(), true),
            ("add second --learner --peer-urls=http://127.0.0.1:5".to_owned(), false),
            ("add third --peer-urls=http://127.0.0.1:4".to_owned(), false),
        ] {
            let line = format!("member {line} --endpoints={}", source.address());
            let ended = run(&real, "etcdctl", &line.split(' ').collect::<Vec<_>>());
            assert_eq!(ended.status.success(), is_taken, "{line}: {}", err(&ended));
        }
        source.process.kill();
        let (done, said) = import(&source, &["--name", name]);
        assert!(done, "{said}");
        let members = said.split_once("members: ").unwrap().1;
        assert_eq!(members.matches("=http").count(), 2, "{said}");
        assert!(members.contains(&format!("{name}={url} ")), "{said}");
        assert!(
            members.contains("=http://127.0.0.1:4 ") && members.contains(", learner)"),
            "{said}"
        );
    }
}
