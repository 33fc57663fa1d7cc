//! Characters that look like a space, or like nothing. They come with text that is copied from web pages.

/// Whether a reader would take `character` for a space or not see it at all.
pub(super) fn is_invisible(character: char) -> bool {
    let has_no_width =
        matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    has_no_width || (character.is_whitespace() && !character.is_ascii())
}

/// The name of the first such character in `text`.
pub(super) fn find(text: &str) -> Option<String> {
    let character = text.chars().find(|character| is_invisible(*character))?;
    let name = match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        _ => "an invisible character",
    };
    Some(format!("{name} (U+{:04X})", u32::from(character)))
}

/// What to append to an error about `text`; empty if it has no such character.
pub(super) fn hint(text: &str) -> String {
    find(text).map(|name| format!("; it contains {name}: type it again")).unwrap_or_default()
}
