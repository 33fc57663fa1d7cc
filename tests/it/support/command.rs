//! Runs a command to its end, and reads its output.

use std::path::Path;
use std::process::{Command, Output};

use super::server::Kind;

pub(crate) fn etcdutl(home: &Path, words: &[&str]) -> Output {
    let program = Kind::Ours.program("etcdutl");
    Command::new(program).env_clear().current_dir(home).args(words).output().unwrap()
}

pub(crate) fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

pub(crate) fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}
