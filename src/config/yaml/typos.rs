//! Finds text that is valid YAML, but hardly what its author meant. No message repeats a value,
//! which may be a password.

use saphyr_parser::{Event, Parser, ScalarStyle};

use super::{YamlError, repaired};
use crate::invisible;

/// Odd characters and joined items, by line.
pub fn find(text: &str) -> Vec<YamlError> {
    scan(text, |scalar| scalar.odd_character().or_else(|| scalar.joined_items()))
}

pub(crate) fn joined_items(text: &str) -> Vec<YamlError> {
    scan(text, |scalar| scalar.joined_items())
}

struct Scalar<'a> {
    value: &'a str,
    is_plain: bool,
    /// The line on which it begins.
    line: &'a str,
}

fn scan(text: &str, check: fn(&Scalar<'_>) -> Option<String>) -> Vec<YamlError> {
    let text = repaired(text);
    let lines: Vec<&str> = text.lines().collect();
    let events = Parser::new_from_str(&text).map_while(Result::ok);
    let typos = events.filter_map(|(event, span)| {
        let Event::Scalar(value, style, ..) = event else { return None };
        let line = lines.get(span.start.line().checked_sub(1)?)?;
        let text = check(&Scalar { value: &value, is_plain: style == ScalarStyle::Plain, line })?;
        Some(YamlError::at(span, &text))
    });
    typos.collect()
}

impl Scalar<'_> {
    fn odd_character(&self) -> Option<String> {
        if let Some(name) = invisible::find(self.line).and(invisible::find(self.value)) {
            return Some(format!(
                "the text contains {name}: retype the text without that character, or escape the \
                 character as \"\\uXXXX\""
            ));
        }
        let name = invisible::punctuation(self.value).filter(|_| self.is_plain)?;
        Some(format!(
            "the text contains {name}: type it in ASCII, or put the text in straight quotes"
        ))
    }

    fn joined_items(&self) -> Option<String> {
        // A text of comma-separated items may be wrapped.
        let squeezed = self.value.replace(", ", ",");
        let is_folded = !self.line.contains(self.value) && squeezed.contains([' ', '\n']);
        let text = "several list items are being read as a single string: add the missing dash or comma, \
             or put the text in straight quotes";
        (self.is_plain && (is_folded || squeezed.contains(" /"))).then(|| text.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_typo_is_found_at_its_line_and_nothing_else() {
        let right = [
            "[/a/, /b/]",
            "\n  - a b\n  - c",
            "\"\u{201c}a\u{ff0c}\"",
            "\"\\u00a0\"",
            "a=1,\n  b=2",
            "\u{914d}\u{7f6e} # \u{201c}\u{a0}",
            "",
        ];
        let wrong = [
            "[\u{201c}/a/\u{201d}]",
            "[a,\u{a0}b]",
            "\"a\u{200b}\"",
            "[a\u{ff0c}b]",
            "\n  - a\n    b",
            "\n  - a\n    -b",
            "[/a /b]",
        ];
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let mut text = String::new();
            let mut expected = Vec::new();
            for key in 0..6 {
                let is_wrong = random.bool();
                let value = random.choice(if is_wrong { wrong } else { right }).unwrap();
                let line = text.lines().count() + 1 + usize::from(value.starts_with('\n'));
                expected.extend(is_wrong.then_some(line));
                text += &format!("k{key}: {value}\n");
            }
            let text = text.replace('\n', random.choice(["\n", "\r\n", "\r"]).unwrap());
            assert_eq!(Vec::from_iter(find(&text).iter().map(|it| it.line)), expected, "{text:?}");
        }
    }
}
