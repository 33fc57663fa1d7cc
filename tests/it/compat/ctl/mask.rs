//! Masks the parts of `etcdctl`'s output that differ between runs or between servers.

use etcd::types::version::Level;

use super::help_mask;
use crate::support::reference;
use crate::support::server::Server;

/// Masks Raft terms, durations, versions and the server's address. Member and cluster IDs are
/// compared, because both servers derive them from the same flags.
pub(super) fn output(text: &str, server: &Server) -> String {
    let mut masked = help_mask::without_descriptions(text).replace(server.address(), "ADDRESS");
    // protobuf-go separates text fields by one or two spaces, depending on a hash of the binary.
    masked = masked.replace("  alarm:", " alarm:");
    if reference::level() == Level::V3_5 {
        // Two additions of etcd 3.6 that our etcdctl has always printed.
        masked = masked.replace("added as learner to cluster", "added to cluster");
        masked = masked.replace(r#","storageVersion":"3.5.0""#, "");
    }
    for (field, end) in [
        ("\"raft_term\":", &['}', ','][..]),
        ("\"RaftTerm\" : ", &['\n']),
        // A lease id the server chose.
        ("\"ID\" : ", &['\n']),
        ("took = ", &['\n']),
        ("]. took ", &[' ', '\n']),
        ("\"took\":\"", &['"']),
        ("\"Took\" : ", &['\n']),
        ("etcdctl version: ", &['\n']),
        ("remaining(", &[')']),
        ("\"ttl\":", &[',']),
        ("\"TTL\" : ", &['\n']),
    ] {
        masked = mask_field(&masked, field, end);
    }
    probes(&masked)
}

/// Masks standard error, dropping the JSON log lines of etcd's client and our hints.
pub(super) fn errors(text: &str, server: &Server) -> String {
    let is_message = |line: &&str| {
        let logged = line.starts_with("{\"level\":");
        // etcd's password prompt runs `stty`, which complains when there is no terminal.
        let complaint = line.starts_with("stty: ");
        !logged && !complaint && !line.starts_with("hint: ")
    };
    let kept: Vec<&str> = text.lines().filter(is_message).collect();
    output(&kept.join("\n"), server)
}

/// Masks the Raft term in `-w protobuf` output: the last field of the leading header. Lease
/// commands print only a header.
pub(super) fn term(response: &[u8]) -> Vec<u8> {
    let mut masked = response.to_vec();
    // `user get --detail` prints the user's name as text before the message.
    let text = match response.starts_with(b"User: ") {
        true => response.windows(3).position(|three| three == b"\n\n\n").map_or(0, |at| at + 2),
        false => 0,
    };
    let end = match response.get(text..).unwrap_or_default() {
        [0x0a, length, ..] => text + 2 + usize::from(*length),
        _ => response.len(),
    };
    if let Some([0x20, term]) = masked.get_mut(end.saturating_sub(2)..end) {
        *term = b'_';
    }
    masked
}

pub(super) fn mask_field(text: &str, field: &str, end: &[char]) -> String {
    let mut masked = String::new();
    let mut rest = text;
    while let Some(at) = rest.find(field) {
        let value = at + field.len();
        masked.push_str(&rest[..value]);
        masked.push('_');
        rest = &rest[value..];
        rest = &rest[rest.find(end).unwrap_or(rest.len())..];
    }
    masked.push_str(rest);
    masked
}

/// Masks the "took" column of `endpoint health -w table`, and the rules, whose width depends on it.
fn probes(text: &str) -> String {
    let Some(bar) =
        ['|', '│'].into_iter().find(|bar| text.contains(&format!("{bar} HEALTH {bar}")))
    else {
        return text.to_owned();
    };
    let covered = |line: &str| {
        let cells: Vec<&str> = line.split(bar).collect();
        match cells.as_slice() {
            ["", endpoint, " HEALTH " | "   true " | "  false ", _, error, ""] => {
                format!("{bar}{endpoint}{bar}_{bar}{error}{bar}\n")
            }
            _ => format!("{line}\n"),
        }
    };
    text.lines().filter(|line| !line.starts_with(['+', '┌', '├', '└'])).map(covered).collect()
}
