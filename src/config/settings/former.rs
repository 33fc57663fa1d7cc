//! Settings of etcd 3.3 and 3.4 that later releases have replaced. Each sets its successor, unless
//! that is set too.

use std::path::Path;

use super::logging::Log;
use super::tls::{ClientTls, PeerTls};
use crate::schema::{Topic, settings};
use crate::stack::Stack;
use crate::value::{Bool, List, Text};
use etcd_base::files::{self, FileText};

/// The levels of capnslog with ours, from the fewest lines to all.
const LEVELS: [(&str, &str); 7] = [
    ("CRITICAL", "fatal"),
    ("ERROR", "error"),
    ("WARNING", "warn"),
    ("NOTICE", "info"),
    ("INFO", "info"),
    ("DEBUG", "debug"),
    ("TRACE", "debug"),
];

settings! {
    pub(crate) struct Former in Logging {
        /// etcd 3.3's name for --trusted-ca-file.
        ca_file: String = Text("ca-file", "").file_keys(&[]).under(Topic::Security);
        /// etcd 3.3's name for --peer-trusted-ca-file.
        peer_ca_file: String = Text("peer-ca-file", "").file_keys(&[]).under(Topic::Security);
        /// etcd 3.3's name for --log-level=debug.
        debug: bool = Bool("debug", "false");
        /// etcd 3.3's name for --log-outputs.
        log_output: Vec<String> = List("log-output", "");
        /// etcd 3.3's per-package log levels, such as etcdserver=WARNING,security=DEBUG. The most
        /// verbose level is used as --log-level.
        package_levels: Vec<String> = List("log-package-levels", "");
    }
}

/// Sets the successors.
pub(crate) fn derive(stack: &mut Stack) {
    let former = Former::extract(stack, &mut Vec::new());
    for (file, flag, successor) in [
        (former.ca_file, "--ca-file", ClientTls::TRUSTED_CA_FILE),
        (former.peer_ca_file, "--peer-ca-file", PeerTls::TRUSTED_CA_FILE),
    ] {
        if !file.is_empty() && successor.has_default(stack) {
            successor.derive(stack, file, flag);
        }
    }
    let listed = former.package_levels.iter().filter_map(|item| level(item)).max();
    let listed = listed.map(|(_, level)| (level, "--log-package-levels"));
    if let Some((level, flag)) = former.debug.then_some(("debug", "--debug")).or(listed)
        && !Log::LEVEL.is_set(stack)
    {
        Log::LEVEL.derive(stack, level.to_owned(), flag);
    }
    if !former.log_output.is_empty() && Log::OUTPUTS.has_default(stack) {
        Log::OUTPUTS.derive(stack, former.log_output, "--log-output");
    }
    if Log::LOGGER.get(stack) == "capnslog" && !Log::FORMAT.is_set(stack) {
        Log::FORMAT.derive(stack, "console".to_owned(), "--logger");
    }
}

/// What [`derive`] could not pass on. Relative paths begin at `directory`; without one, no file is read.
pub(crate) fn warnings(stack: &Stack, directory: Option<&Path>) -> Vec<String> {
    let former = Former::extract(stack, &mut Vec::new());
    let unknown = former.package_levels.iter().filter(|item| level(item).is_none());
    let mut warnings = Vec::from_iter(unknown.map(|item| {
        format!("log-package-levels: {item:?} is ignored; write it as etcdserver=WARNING")
    }));
    let read = |file: &str| {
        let text = files::open(directory?.join(file)).and_then(FileText::read).ok()?;
        Some(text.lossy().replace('\r', ""))
    };
    for (old, successor) in [
        (former.ca_file, ClientTls::TRUSTED_CA_FILE),
        (former.peer_ca_file, PeerTls::TRUSTED_CA_FILE),
    ] {
        let new = successor.get(stack);
        let is_included =
            || read(&new).zip(read(&old)).is_some_and(|(new, old)| new.contains(old.trim()));
        if !old.is_empty() && old != new && !is_included() {
            warnings.push(format!(
                "only the CAs of --{} are trusted, but etcd 3.3 also trusted the CAs in {old}: \
                 to keep trusting those CAs, append {old} to {new}",
                successor.name
            ));
        }
    }
    warnings
}

/// The rank and our name of the level in `PACKAGE=LEVEL`, which may be cut to its first letter.
fn level(item: &str) -> Option<(usize, &'static str)> {
    let (_, name) = item.split_once('=').filter(|(_, name)| !name.is_empty())?;
    let mut levels = LEVELS.iter().enumerate();
    levels.find_map(|(rank, (old, new))| old.starts_with(name).then_some((rank, *new)))
}
