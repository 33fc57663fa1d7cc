//! Detects characters that look like a space or like nothing, as text copied from web pages has
//! them.

fn is_invisible(character: char) -> bool {
    let has_no_width =
        matches!(character, '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}');
    has_no_width || (character.is_whitespace() && !character.is_ascii())
}

/// Describes the first invisible character in `text`.
pub(super) fn find(text: &str) -> Option<String> {
    let character = text.chars().find(|character| is_invisible(*character))?;
    let name = match character {
        '\u{a0}' | '\u{2007}' | '\u{202f}' => "a no-break space",
        _ => "an invisible character",
    };
    Some(format!("{name} (U+{:04X})", u32::from(character)))
}

/// The hint to append to an error about `text`; empty if it has no invisible character.
pub(super) fn hint(text: &str) -> String {
    find(text).map(|name| format!("; it contains {name}: type it again")).unwrap_or_default()
}

/// Describes the first character in `text` that an editor or an input method has put for a quote or
/// a separator.
pub(super) fn punctuation(text: &str) -> Option<String> {
    text.chars().find_map(|character| {
        let name = match character {
            '\u{2018}'..='\u{201f}' | '\u{ab}' | '\u{bb}' | '\u{ff02}' | '\u{ff07}' => {
                "a curly quote"
            }
            '\u{ff0c}' | '\u{3001}' => "a Chinese comma",
            '\u{ff1a}' | '\u{ff1b}' | '\u{ff0f}' | '\u{ff1d}' => "a full-width sign",
            '\u{2010}'..='\u{2015}' | '\u{2212}' => "a typographic dash",
            _ => return None,
        };
        Some(format!("{name} (U+{:04X})", u32::from(character)))
    })
}
