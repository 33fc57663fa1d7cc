//! Words for commands that an operator pastes into a shell.

use std::fmt::Write as _;
use std::path::Path;

/// Clients choose their names, so none may become more than one word when it is pasted.
pub fn shell_word(name: &str) -> String {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.:/@".contains(&byte);
    if name.bytes().all(is_plain) {
        return name.to_owned();
    }
    if name.bytes().all(|byte| is_plain(byte) || b" *,=+".contains(&byte)) {
        return format!("'{name}'");
    }
    let mut word = String::from("$'");
    for byte in name.bytes() {
        if is_plain(byte) {
            word.push(byte.into());
        } else {
            // Writing to a string cannot fail.
            let _ = write!(word, "\\x{byte:02x}");
        }
    }
    word + "'"
}

pub fn shell_path(path: &Path) -> String {
    shell_word(&path.to_string_lossy())
}
