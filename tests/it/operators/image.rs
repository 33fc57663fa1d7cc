//! What the daemon does for the container image: its entrypoint and its default data directory.
//! `tests/packages` runs the image itself.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

use crate::support::server::Kind;

/// The exit code, and standard output followed by standard error.
pub(super) fn run(command: &mut Command) -> (Option<i32>, String) {
    let done = command.output().unwrap();
    (done.status.code(), String::from_utf8([done.stdout, done.stderr].concat()).unwrap())
}

#[test]
fn the_entrypoint_takes_a_program_or_the_arguments_of_the_daemon() {
    let bin = tempfile::tempdir().unwrap();
    for name in ["etcd", "etcdctl", "etcdutl"] {
        symlink(Kind::Ours.program(name), bin.path().join(name)).unwrap();
    }
    symlink("etcd", bin.path().join("etcd-entrypoint")).unwrap();
    let start = |name: &str, arguments: &[&str]| {
        run(Command::new(bin.path().join(name)).env_clear().env("PATH", bin.path()).args(arguments))
    };
    let by_path = bin.path().join("etcd").display().to_string();
    let cases: [(&[&str], i32, &str); 9] = [
        (&["--version"], 0, "etcd Version"),
        (&["--data-dir=/var/lib/etcd", "--version"], 0, "etcd Version"),
        (&["etcd", "--version"], 0, "etcd Version"),
        (&[&by_path, "--version"], 0, "etcd Version"),
        (&["etcdctl", "version"], 0, "etcdctl version"),
        (&["etcdutl", "version"], 0, "etcdutl version"),
        (&["discovery"], 0, "etcd discovery serve"),
        (&["etcd", "etcd"], 1, "'etcd' is not a valid flag"),
        (&["/nowhere/etcd"], 1, "cannot run /nowhere/etcd"),
    ];
    for (arguments, code, text) in cases {
        let (ended, output) = start("etcd-entrypoint", arguments);
        assert!(ended == Some(code) && output.contains(text), "{arguments:?}: {output}");
    }
    let (ended, output) = start("etcd", &["etcd", "--version"]);
    assert!(ended == Some(1) && output.contains("'etcd' is not a valid flag"), "{output}");
}

/// `etcd` with the image's variable and working directory, below `root`.
pub(super) fn in_image(root: &Path) -> Command {
    let volume = root.join("volume");
    fs::create_dir_all(&volume).unwrap();
    let mut command = Kind::Ours.command("etcd");
    command.env("ETCD_DEFAULT_DATA_DIR", volume.join("data")).current_dir(volume);
    command
}

/// The data directory, relative to the root, or the error. A path in `stores` that ends in a slash
/// is an empty directory; `file.yml` sets the data directory `file`.
fn chosen(stores: &[&str], flags: &[&str]) -> Result<String, String> {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().canonicalize().unwrap();
    for store in stores {
        let inside = if store.ends_with('/') { "" } else { "member/wal" };
        fs::create_dir_all(root.join(store).join(inside)).unwrap();
    }
    fs::write(root.join("file.yml"), format!("data-dir: {}/file\n", root.display())).unwrap();
    let (code, output) = run(in_image(&root).args(["config", "show", "--name=n1"]).args(flags));
    let output = output.replace(&format!("{}/", root.display()), "");
    let row = output.lines().find_map(|line| line.strip_prefix("data-dir "));
    let value = row.and_then(|row| row.split_whitespace().next()).map(str::to_owned);
    value.filter(|_| code == Some(0)).ok_or(output)
}

const FILE: &[&str] = &["--config-file=../file.yml"];

#[test]
fn the_default_of_the_image_hides_no_store() {
    let cases: [(&[&str], &[&str], &str); 14] = [
        (&[], &[], "volume/data"),
        (&["volume/data"], &[], "volume/data"),
        (&["volume/data", "volume/n1.etcd/", "volume/member/"], &[], "volume/data"),
        (&["volume/n1.etcd", "volume/data/"], &[], "volume/n1.etcd"),
        (&["volume/n1.etcd", "volume/n2.etcd"], &[], "volume/n1.etcd"),
        (&["volume/n1.etcd/proxy/cluster/", "volume/data/"], &[], "volume/n1.etcd"),
        (&["volume/n1.etcd/"], &[], "volume/n1.etcd"),
        (&["volume"], &[], "volume"),
        (&[], FILE, "file"),
        (&["file", "volume/n1.etcd"], FILE, "file"),
        // Earlier images overrode the file with this directory.
        (&["volume/data"], FILE, "volume/data"),
        (&["volume/data", "volume/n1.etcd"], &[], "volume/data"),
        (&["volume/data", "volume"], &[], "volume/data"),
        (&["volume/data", "volume/n1.etcd"], &["--data-dir=named"], "named"),
    ];
    for (stores, flags, expected) in cases {
        assert_eq!(chosen(stores, flags).as_deref(), Ok(expected), "{stores:?} {flags:?}");
    }
}

#[test]
fn the_image_does_not_guess_between_stores() {
    let cases: [(&[&str], &[&str], &str); 3] = [
        (&["volume/data", "file"], FILE, "file and volume/data each hold data"),
        (&["volume/n1.etcd", "volume"], &[], "volume/n1.etcd and volume each hold data"),
        (&["volume/n2.etcd"], &[], "with another --name in volume/n2.etcd"),
    ];
    for (stores, flags, expected) in cases {
        let error = chosen(stores, flags).unwrap_err();
        assert!(error.contains(expected) && error.contains("--data-dir"), "{error}");
    }
}

#[test]
fn a_store_beside_the_one_in_use_is_named() {
    let dir = tempfile::tempdir().unwrap();
    for store in ["data", "default.etcd"] {
        fs::create_dir_all(dir.path().join("volume").join(store).join("member/wal")).unwrap();
    }
    let (code, output) = run(in_image(dir.path()).args(["config", "show"]));
    assert!(code == Some(0) && output.contains("default.etcd each hold data"), "{output}");
}

#[test]
fn a_configuration_written_in_the_image_keeps_the_data_in_the_volume() {
    let dir = tempfile::tempdir().unwrap();
    let arguments = ["cert", "init", "--pki-dir=../pki", "--config-out=../etcd.conf.yml"];
    let (code, output) = run(in_image(dir.path()).args(arguments));
    assert_eq!(code, Some(0), "{output}");
    let written = fs::read_to_string(dir.path().join("etcd.conf.yml")).unwrap();
    assert!(written.contains("/volume/data"), "{written}");
}
