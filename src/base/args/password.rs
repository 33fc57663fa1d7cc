//! What editors add to a password or a token. It comes from a file, or has been copied from one into
//! a variable, a flag or a Secret.

/// The password without a byte order mark before it and line endings after it.
pub fn stripped(text: &str) -> &str {
    text.trim_start_matches('\u{feff}').trim_end_matches(['\r', '\n'])
}

/// A token or an encoded key without a byte order mark and the white space around it.
pub fn trimmed_token(text: &str) -> &str {
    stripped(text).trim()
}

/// Warns if the password of `user` has an invisible part, which every client must then send.
pub fn warn_of_invisible(user: &str, password: &str) {
    if let Some(part) = invisible_part(password) {
        eprintln!("warning: the password of user {user} {part}, which clients must send too");
    }
}

fn invisible_part(password: &str) -> Option<&'static str> {
    Some(if password.starts_with('\u{feff}') {
        "begins with a byte order mark"
    } else if password.ends_with(['\r', '\n']) {
        "ends with a carriage return or a line break"
    } else if password.ends_with(char::is_whitespace) {
        "ends with a space"
    } else if password.starts_with(['\r', '\n']) {
        "begins with a blank line"
    } else if password.starts_with(char::is_whitespace) {
        "begins with a space"
    } else if password.contains(['\r', '\n']) {
        "has a second line"
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_reader_of_the_file_would_overlook_is_named() {
        for (text, part) in [
            ("two words\r\n", None),
            (" secret\n", Some("begins with a space")),
            ("\nsecret\n", Some("begins with a blank line")),
            ("secret\n# a remark\n", Some("has a second line")),
        ] {
            assert_eq!(invisible_part(stripped(text)), part, "{text:?}");
        }
    }
}
