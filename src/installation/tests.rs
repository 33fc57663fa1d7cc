use std::fs;

use tempfile::TempDir;

use crate::{Advice, Certificates, Installation};
use etcd_base::files::saved_forms;
use etcd_config::Launch;

const QUOTA: &str = "quota-backend-bytes";

/// A unit with these lines, in which `CONF` is a file with the text `conf`.
fn install(lines: &str, conf: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("etcd.conf");
    let unit =
        format!("[Service]\n{lines}\nRestart=always\n").replace("CONF", path.to_str().unwrap());
    fs::write(dir.path().join("etcd.service"), unit).unwrap();
    fs::write(path, conf).unwrap();
    dir
}

fn service(dir: &TempDir) -> Installation {
    Installation::of_service(dir.path().to_str()).unwrap().unwrap()
}

fn value(dir: &TempDir, name: &str) -> String {
    let settings = service(dir).load().unwrap().provenance;
    settings.into_iter().find(|it| it.name == name).unwrap().value
}

fn by_hand(flags: &str, variables: &[(&str, &str)]) -> Installation {
    let flags: Vec<_> = flags.split_whitespace().map(Into::into).collect();
    let variables = variables.iter().map(|&(name, value)| (name.to_owned(), value.to_owned()));
    Installation::by_hand(Launch { directory: "/srv".into(), ..Launch::new(&flags, variables) })
}

#[test]
fn a_setting_is_changed_and_removed_in_the_file_that_has_it() {
    let conf = "etcd.conf";
    let unit = "etcd.service";
    for (lines, text, file) in [
        ("EnvironmentFile=CONF\nExecStart=/bin/etcd", "ETCD_NAME=a", conf),
        (
            "EnvironmentFile=CONF",
            "ETCD_QUOTA_BACKEND_BYTES=1\r\nETCD_NAME=a\r\nETCD_QUOTA_BACKEND_BYTES=2",
            conf,
        ),
        ("ExecStart=/bin/etcd --config-file CONF", "name: a\n...\n", conf),
        (
            "EnvironmentFile=CONF\nExecStart=/bin/etcd --config-file CONF",
            "quota-backend-bytes: 1\nname: a",
            conf,
        ),
        ("ExecStart=/bin/etcd \\\n --quota-backend-bytes 1 \\\n --name=a", "", unit),
        ("ExecStart=/bin/etcd --name=a \\\n --quota-backend-bytes=\"1\"", "", unit),
        ("ExecStart=/bin/bash -c \"exec /bin/etcd --name=a --quota-backend-bytes=1\"", "", unit),
        ("ExecStart=/bin/ionice -c2 -n 0 /bin/etcd --name=a --quota-backend-bytes=1", "", unit),
        ("ExecStart=/bin/etcd --name=a", "", "settings.conf"),
        ("Environment=ETCD_NAME=a ETCD_QUOTA_BACKEND_BYTES=1", "", "settings.conf"),
    ] {
        let dir = install(lines, text);
        for wanted in [Some("7000000"), Some("8000000"), None] {
            for edit in service(&dir).edits(&[(QUOTA, wanted)]).unwrap() {
                assert!(edit.path.ends_with(file), "{lines}: {edit:?}");
                fs::create_dir_all(edit.path.parent().unwrap()).unwrap();
                fs::write(edit.path, edit.text).unwrap();
            }
            assert_eq!(value(&dir, QUOTA), wanted.unwrap_or("0"), "{lines}");
            assert_eq!(value(&dir, "name"), "a", "{lines}");
        }
    }
}

#[test]
fn a_comment_in_another_encoding_stays_as_it_is() {
    const GBK: &[u8] = b"# \xc5\xe4\xd6\xc3\nETCD_NAME=a\n";
    let dir = install("EnvironmentFile=CONF\nExecStart=/bin/etcd", "");
    fs::write(dir.path().join("etcd.conf"), GBK).unwrap();
    let edits = service(&dir).edits(&[(QUOTA, Some("7"))]).unwrap();
    assert_eq!(edits[0].contents(), [GBK, b"ETCD_QUOTA_BACKEND_BYTES=\"7\"\n"].concat());
}

#[test]
fn a_yaml_file_is_edited_in_every_saved_form() {
    let dir = install("ExecStart=/bin/etcd --config-file CONF", "");
    for (form, bytes) in saved_forms("quota-backend-bytes: 1\nname: é\n") {
        fs::write(dir.path().join("etcd.conf"), bytes).unwrap();
        let edits = service(&dir).edits(&[(QUOTA, Some("7"))]).unwrap();
        assert_eq!(edits[0].contents(), "quota-backend-bytes: 7\nname: é\n".as_bytes(), "{form}");
    }
}

#[test]
fn an_environment_file_in_utf_16_is_not_edited() {
    let dir = install("EnvironmentFile=CONF\nExecStart=/bin/etcd", "");
    for (form, bytes) in saved_forms("ETCD_NAME=a\n") {
        fs::write(dir.path().join("etcd.conf"), bytes).unwrap();
        let refusal = service(&dir).edits(&[(QUOTA, Some("7"))]).err().map(|it| it.to_string());
        let names_the_encoding = refusal.map(|text| text.contains("save it as UTF-8"));
        assert_eq!(names_the_encoding, form.starts_with("UTF-16").then_some(true), "{form}");
    }
}

#[test]
fn no_command_is_guessed() {
    let set = Advice::Set { name: QUOTA, value: "1".to_owned() };
    let script = service(&install("ExecStart=/opt/start-etcd", ""));
    assert_eq!(script.certificates(), Certificates::Unknown);
    assert_eq!(Advice::Restart.command(&script).unwrap(), "systemctl restart etcd");
    for advice in [&set, &Advice::Rejoin, &Advice::StartIssuer { listen: None }] {
        assert_eq!(advice.command(&script), None, "{advice:?}");
    }
    let flags = by_hand("--name=a", &[]);
    for advice in [
        &set,
        &Advice::Start,
        &Advice::Restart,
        &Advice::ReadLog,
        &Advice::StartIssuer { listen: None },
    ] {
        assert_eq!(advice.command(&flags), None, "{advice:?}");
    }
    assert_eq!(Advice::Rejoin.command(&flags.for_other_machines()), None);
}

#[test]
fn without_a_unit_the_command_has_the_members_settings_and_no_secret() {
    let rejoin = |flags, variables| Advice::Rejoin.command(&by_hand(flags, variables)).unwrap();
    let url = "--initial-advertise-peer-urls=http://localhost:2380";
    assert_eq!(
        rejoin("", &[]),
        format!("cd /srv && etcd rejoin --name=default --data-dir=default.etcd {url}")
    );
    let secrets = "--name a --discovery=http://h/token --discovery-user=u --discovery-password=p";
    assert_eq!(
        rejoin(secrets, &[("ETCD_DATA_DIR", "/a b")]),
        format!("etcd rejoin --name=a --data-dir='/a b' {url}")
    );
}
