//! Data directories of real etcd that become ours.

use std::fs;

use super::follow::documented;
use super::{
    Cluster, Kind, Plan, Server, ask, compare, err, etcdutl, live_through, references, run, start,
    start_all,
};
use crate::support::reference;

#[test]
#[ignore = "needs real etcd"]
fn an_imported_server_goes_on_where_the_old_one_stopped() {
    for real in references().into_iter().chain(reference::others().into_iter().map(Kind::Reference))
    {
        let mut source = start(&real);
        live_through(&real, source.address());
        let home = tempfile::tempdir().unwrap();
        let from = source.home().join("data").display().to_string();
        let words = ["import", "--from", &from, "--data-dir=data"];
        let refused = etcdutl(home.path(), &words);
        let running = format!("is in use by etcd (process {})", source.process.pid());
        assert!(err(&refused).contains(&running), "{}", err(&refused));
        assert!(!home.path().join("data").exists());
        // Killed right after these, it has them in its log alone.
        for line in ["put last x", "del k1", "put last y", "role add later"] {
            let words: Vec<&str> = line.split(' ').collect();
            let more = ["--user=root:pw", "--endpoints", source.address()];
            let ended = run(&real, "etcdctl", &[&words[..], &more].concat());
            assert!(ended.status.success(), "{line}: {}", err(&ended));
        }
        let members = ask(&real, source.address(), "member list")["members"][0]["ID"].clone();
        source.process.kill();
        let folders = [("/var/lib/etcd/default", &*from), ("/var/lib/etcd/new", "data")];
        let imported =
            documented("etcdutl import", &folders).current_dir(home.path()).output().unwrap();
        assert!(imported.status.success(), "{}", err(&imported));
        let ours = Server::start_on(&Kind::Ours, home, &[]);
        source.restart();
        compare(&real, source.address(), ours.address());
        let [expected, got] = [&source, &ours].map(|one| ask(&real, one.address(), "role list"));
        assert_eq!(expected, got);
        assert_eq!(ask(&real, ours.address(), "member list")["members"][0]["ID"], members);
    }
}

#[test]
#[ignore = "needs real etcd"]
fn a_cluster_is_imported_from_the_directory_of_one_member() {
    let folder = reference::folder();
    let daemon = folder.join("etcd").display().to_string();
    let real = Kind::Reference(folder);
    let mut cluster = Cluster::found(Plan::of(3));
    for member in &mut cluster.members {
        // Real etcd, in the place of the daemon that stands first in the line.
        let shell = ["sh", "-c", "real=$0; shift; exec \"$real\" \"$@\" --bcrypt-cost=4", &daemon];
        member.by = shell.map(str::to_owned).to_vec();
    }
    start_all(&real, &mut cluster);
    let address = cluster.members[1].client_address();
    live_through(&real, &address);
    let expected =
        ["endpoint hashkv", "member list"].map(|question| ask(&real, &address, question));
    for member in 0..3 {
        cluster.stop(member);
        let member = &mut cluster.members[member];
        fs::rename(member.data(), member.home().join("old")).unwrap();
        member.by.clear();
    }
    let from = cluster.members[1].home().join("old").display().to_string();
    let line = ["import", "--from", &from, "--data-dir=data"];
    let refused = etcdutl(cluster.members[1].home(), &line);
    assert!(err(&refused).contains("import it there with --name NAME"), "{}", err(&refused));
    for member in &cluster.members {
        let name = format!("--name={}", member.name);
        let imported = etcdutl(member.home(), &[&line[..], &[&name]].concat());
        assert!(imported.status.success(), "{}", err(&imported));
    }
    start_all(&real, &mut cluster);
    for member in &cluster.members {
        let address = member.client_address();
        let got = ["endpoint hashkv", "member list"].map(|question| ask(&real, &address, question));
        assert_eq!(got, expected);
    }
}
