//! Edits a YAML file line by line, so that its comments and its order stay.

use etcd_config::yaml::{self, YamlError};

/// The value of a key, and how it is written.
#[derive(Clone, Copy)]
pub enum YamlValue<'a> {
    /// YAML that is written as it is.
    Bare(&'a str),
    Quoted(&'a str),
    Section(&'a [(&'a str, YamlValue<'a>)]),
}

impl YamlValue<'_> {
    fn entry(self, key: &str) -> String {
        match self {
            Self::Bare(text) => format!("{key}: {text}"),
            // Within single quotes, only the quote itself needs escaping.
            Self::Quoted(text) => format!("{key}: '{}'", text.replace('\'', "''")),
            Self::Section(entries) => {
                let lines = entries.iter().map(|(key, value)| format!("\n  {}", value.entry(key)));
                format!("{key}:{}", lines.collect::<String>())
            }
        }
    }
}

/// The lines of a YAML file whose top level is a block mapping.
pub struct YamlLines {
    lines: Vec<String>,
}

impl YamlLines {
    /// A file that is edited as bytes, for the sake of a foreign comment, still has its byte order
    /// mark.
    pub fn of(text: &str) -> Self {
        Self { lines: text.trim_start_matches('\u{feff}').lines().map(str::to_owned).collect() }
    }

    pub fn has(&self, key: &str) -> bool {
        self.find(key).is_some()
    }

    /// The lines of a top-level key and its value. Of repeated keys the last one counts.
    fn find(&self, key: &str) -> Option<std::ops::Range<usize>> {
        let names = |line: &String| {
            line.split_once(':')
                .is_some_and(|(name, _)| name.trim_end().trim_matches(['"', '\'']) == key)
        };
        let start = self.lines.iter().rposition(names)?;
        let mut end = start + 1;
        for (at, line) in self.lines.iter().enumerate().skip(end) {
            match line.trim_start() {
                rest if rest.is_empty() || rest.starts_with('#') => {}
                _ if line.starts_with([' ', '\t']) || line.starts_with("- ") => end = at + 1,
                _ => break,
            }
        }
        Some(start..end)
    }

    pub fn set(&mut self, key: &str, value: YamlValue<'_>) {
        // Keys after the end of the document would be ignored.
        let end = self.lines.iter().position(|line| line.trim_end() == "...");
        let end = end.unwrap_or(self.lines.len());
        let range = self.find(key).unwrap_or(end..end);
        self.lines.splice(range, value.entry(key).lines().map(str::to_owned));
    }

    pub(crate) fn remove(&mut self, key: &str) {
        while let Some(lines) = self.find(key) {
            self.lines.drain(lines);
        }
    }

    pub fn prepend(&mut self, line: String) {
        self.lines.insert(0, line);
    }

    /// Fails if the edits have broken the file, as they do one in flow style.
    pub fn text(&self) -> Result<String, YamlError> {
        let text = self.lines.join("\n") + "\n";
        yaml::parse(&text)?;
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::YamlValue::{Bare, Quoted, Section};
    use super::*;

    #[test]
    fn a_value_replaces_that_of_its_key_or_is_added_before_the_end_of_the_document() {
        let mut file = YamlLines::of("# mine\ntls:\n  old: 1\nname: a\n...\n");
        file.set("tls", Section(&[("file", Quoted("it's")), ("on", Bare("true"))]));
        file.set("token", Quoted("1"));
        let expected = "# mine\ntls:\n  file: 'it''s'\n  on: true\nname: a\ntoken: '1'\n...\n";
        assert_eq!(file.text().ok().as_deref(), Some(expected));
    }

    #[test]
    fn a_file_in_flow_style_cannot_be_edited() {
        let mut file = YamlLines::of("{name: a}\n");
        file.set("standby", Bare("true"));
        assert!(file.text().is_err());
    }
}
