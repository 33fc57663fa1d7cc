//! Go reads a number with a leading zero as octal. Scripts may rely on that, but few people mean it.

use crate::types::go_formats::syntax;

/// The warning for the value of the setting `name`, if a leading zero changes that number.
pub fn warning(name: &str, text: &str) -> Option<String> {
    let decimal: i128 = text.replace('_', "").parse().ok()?;
    let octal = syntax::integer(text).ok().filter(|octal| *octal != decimal)?;
    Some(format!(
        "{name}: {text} has a leading zero, so it is read as an octal number and means {octal}; \
         to avoid confusion, write {decimal} or {octal}"
    ))
}

/// Prints the [`warning`], if there is one.
pub fn warn(name: &str, text: &str) {
    if let Some(warning) = warning(name, text) {
        eprintln!("warning: {warning}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_zero_that_changes_the_number_gets_a_warning() {
        for text in ["0", "007", "10", "0x10", "0o10", "09", ""] {
            assert_eq!(warning("--n", text), None, "{text}");
        }
        for (text, end) in [("010", "10 or 8"), ("-010", "-10 or -8"), ("0_100", "100 or 64")] {
            assert!(warning("--n", text).unwrap().ends_with(end), "{text}");
        }
    }
}
