//! Edits a YAML file line by line, so that its comments and its order stay.

/// The lines of a YAML file whose top level is a block mapping.
pub struct YamlLines {
    lines: Vec<String>,
}

impl YamlLines {
    pub fn of(text: &str) -> Self {
        Self { lines: text.trim_start_matches('\u{feff}').lines().map(str::to_owned).collect() }
    }

    /// The lines of a top-level key and its value. Of repeated keys the last one counts.
    pub fn find(&self, key: &str) -> Option<std::ops::Range<usize>> {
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

    pub fn set(&mut self, key: &str, block: &str) {
        // Keys after the end of the document would be ignored.
        let end = self.lines.iter().position(|line| line.trim_end() == "...");
        let end = end.unwrap_or(self.lines.len());
        let range = self.find(key).unwrap_or(end..end);
        self.lines.splice(range, block.lines().map(str::to_owned));
    }

    pub fn remove(&mut self, key: &str) {
        while let Some(lines) = self.find(key) {
            self.lines.drain(lines);
        }
    }

    pub fn prepend(&mut self, line: String) {
        self.lines.insert(0, line);
    }

    pub fn text(&self) -> String {
        self.lines.join("\n") + "\n"
    }
}

/// A single-quoted YAML scalar, in which only the quote itself needs escaping.
pub fn yaml_string(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
