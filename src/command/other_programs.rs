//! The hint for a command that was typed at the wrong one of the three programs.

/// The commands that not every program has. Reading the command tables instead would link the code
/// of all three programs into each; a test compares this list with the programs.
const COMMANDS: [(&str, &str); 3] = [
    (
        "etcd",
        "cert config discovery gateway grpc-proxy init join leave preflight prepare recover rejoin \
         reload",
    ),
    (
        "etcdctl",
        "alarm archive auth check compaction defrag del doctor downgrade du elect endpoint follow \
         freeze get lease limit lock ls make-mirror member move-leader options put role snapshot top \
         txn undo user watch",
    ),
    (
        "etcdutl",
        "audit backup check defrag du encryption hashkv import migrate revert snapshot wal",
    ),
];

/// Names the programs that have the command `word`, unless `typed_at` is among them.
pub fn hint(typed_at: &str, word: &str) -> Option<String> {
    let owners = COMMANDS.iter().filter(|(_, names)| names.split(' ').any(|name| name == word));
    let owners: Vec<&str> = owners.map(|(program, _)| *program).collect();
    if owners.is_empty() || owners.contains(&typed_at) {
        return None;
    }
    let lines: Vec<String> = owners.iter().map(|program| format!("`{program} {word}`")).collect();
    Some(format!("hint: this command belongs to another program; run {}", lines.join(" or ")))
}
