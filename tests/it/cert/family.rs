//! What `etcd init`, `join`, `leave`, `rejoin` and `recover` have in common, and `etcd help`.

use std::fs;

use crate::cert::load::url;
use crate::cert::machines::assert_refused;
use crate::cert::{CertDir, enrol};
use crate::support::cluster::address;
use crate::support::command::CommandOutput;
use crate::support::home::Home;
use crate::support::wait::eventually;

const FAMILY: [&str; 5] = ["init", "join", "leave", "rejoin", "recover"];
const INIT: &str = "etcd init --pki-dir pki --config-file etcd.conf.yml";

fn run(home: &Home, line: &str) -> CommandOutput {
    CommandOutput::run(&mut home.command(line))
}

#[test]
fn the_job_of_the_released_chart_succeeds_with_this_image() {
    assert!(Home::new().ok("etcd label-pods etcd").contains("upgrade the chart"));
}

#[test]
fn the_help_fits_one_screen_and_explains_each_command() {
    let home = Home::new();
    let help = home.ok("etcd help");
    assert!(help.lines().count() < 24 && help.lines().all(|line| line.len() <= 80), "{help}");
    let rows = help.split_once("Commands:\n").unwrap().1.lines();
    let names: Vec<_> = rows.map_while(|row| row.split_whitespace().next()).collect();
    assert!(names.starts_with(&FAMILY) && !names.contains(&"label-pods"), "{names:?}");
    for name in names.into_iter().chain(["cert renew", "config check", "config set"]) {
        let help = home.ok(&format!("etcd help {name}"));
        assert!(help.contains(&format!("etcd {name}")), "{name}: {help}");
    }
    assert_eq!(run(&home, "etcd help bogus").code, Some(2));
    assert_refused(&run(&home, "etcd recovr"), "did you mean `etcd recover`?");
}

#[test]
fn all_take_the_same_flags_and_each_spelling_of_json() {
    let home = Home::new();
    for name in FAMILY {
        let help = home.ok(&format!("etcd {name} --help"));
        for flag in ["--config-file", "--dry-run", "--yes", "--accept-loss", "-w, --write-out"] {
            assert!(help.contains(&format!("\n  {flag}")), "{name} lacks {flag}");
        }
    }
    for json in ["-w json", "-wjson", "--write-out=json", "--output json"] {
        for name in FAMILY {
            let refused = run(&home, &format!("etcd {name} --pki-dir=pki {json} --bogus"));
            assert!(refused.json()["error"].as_str().unwrap().contains("bogus"), "{refused:?}");
        }
        let report = run(&home, &format!("etcd preflight {json} --heartbeat-interval 0"));
        assert_eq!(report.code, Some(1));
        assert!(report.json()["refused"][0].as_str().unwrap().contains("heartbeat-interval"));
    }
}

#[test]
fn a_dry_run_of_init_writes_nothing_and_names_the_files_of_the_real_run() {
    let home = Home::new();
    let plan = home.ok(&format!("{INIT} --dry-run"));
    assert_eq!(fs::read_dir(home.dir()).unwrap().count(), 0);
    let made = run(&home, &format!("{INIT} --yes -w json")).good().json();
    let paths = made["files"].as_array().unwrap().iter().map(|it| it["path"].as_str().unwrap());
    for path in paths.filter(|path| !path.ends_with(".key")) {
        assert!(plan.contains(&format!("make {path}\n")), "{path}: {plan}");
    }
    assert_eq!(home.ok(&format!("{INIT} --dry-run")), "Nothing was changed.\n");
    assert!(home.ok(&format!("{INIT} --dry-run --san=lb")).contains("server.crt to add lb"));

    let named = format!("{INIT} --name=renamed");
    let plan = home.ok(&format!("{named} --dry-run"));
    let before = fs::read(home.path("pki/clients/admin.crt")).unwrap();
    home.ok(&named);
    assert_ne!(fs::read(home.path("pki/clients/admin.crt")).unwrap(), before);
    for file in ["server.crt", "peer.crt", "admin.crt"] {
        assert!(plan.contains(&format!("{file} to add the member's name renamed")), "{plan}");
    }
    assert!(!home.ok(&format!("{named} --dry-run")).contains("renew"));
}

#[test]
fn init_only_reads_a_configuration_file_of_the_operator() {
    let home = Home::new();
    let settings = "advertise-client-urls: https://db1.example.org:2379\n";
    let file = home.write("etcd.conf.yml", settings);
    assert!(home.ok(&format!("{INIT} --verbose")).contains(", db1.example.org"));
    assert_eq!(fs::read_to_string(file).unwrap(), settings);
}

#[test]
fn a_first_run_is_clean_and_its_cas_are_then_guarded() {
    let certs = CertDir::new();
    let [client, peer, issuer] = [(); 3].map(|()| url(address::reserve()));
    let printed = certs.home.ok(&format!(
        "{INIT} --issuer={issuer} --listen-client-urls={client} --advertise-client-urls={client} \
         --listen-peer-urls={peer} --initial-advertise-peer-urls={peer}"
    ));
    let renew = printed.lines().find(|line| line.starts_with("  etcd cert renew")).unwrap();
    assert!(certs.home.ok(renew).contains("Nothing is due"));
    let mut member = enrol::start(certs.home.dir());
    member.wait_line("the first poll", |line| {
        line.contains("no certificate issuer is running").then_some(())
    });
    eventually("the member file", || fs::read(certs.path("member.json")).ok());
    member.kill();
    assert!(!member.has_logged("not reachable"), "{:?}", member.output());

    let before = certs.contents();
    assert_refused(&run(&certs.home, &format!("{INIT} --force --yes")), "Loss of access");
    let accepted = format!("{INIT} --force --accept-loss=access");
    certs.home.ok(&format!("{accepted} --dry-run"));
    assert!(certs.contents() == before);
    certs.home.ok(&accepted);
    assert!(certs.contents() != before);
}
