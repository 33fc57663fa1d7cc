//! Parses a YAML document with saphyr into a tree that records the line of every key and value.

pub(super) mod dialect;
pub mod typos;

use std::collections::HashMap;
use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Span, StrInput, Tag};

use etcd_base::files::FileText;

/// Nesting beyond which a file is refused; etcd's deepest key is four levels down.
const MAX_DEPTH: usize = 64;
/// The limit on the total [`Node::size`] of expanded aliases, against "billion laughs" files.
const MAX_ALIASED: usize = 1 << 20;
/// Max times that a file is rewritten and reparsed for syntax that go-yaml accepts but saphyr not.
const MAX_REPAIRS: usize = 1000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The line number in the YAML file, starting at 1.
    pub line: usize,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A string, number, boolean or null, not yet interpreted.
    Scalar {
        text: String,
        /// Whether the scalar is unquoted; only then can it be null.
        plain: bool,
    },
    List(Vec<Node>),
    /// A YAML mapping's entries as key, line number of the key, and value, in file order.
    Map(Vec<(String, usize, Node)>),
}

impl Node {
    /// Whether the value is YAML's null: empty, `~` or `null`.
    pub fn is_null(&self) -> bool {
        matches!(&self.content, Content::Scalar { text, plain: true }
            if matches!(text.as_str(), "" | "~" | "null" | "Null" | "NULL"))
    }

    fn children(&self) -> Vec<&Self> {
        match &self.content {
            Content::Scalar { .. } => Vec::new(),
            Content::List(items) => items.iter().collect(),
            Content::Map(entries) => entries.iter().map(|(.., node)| node).collect(),
        }
    }

    /// Whether a key or a value has bytes that could not be decoded.
    fn is_garbled(&self) -> bool {
        let is_garbled = |text: &str| text.contains(char::REPLACEMENT_CHARACTER);
        let has_garbled_text = match &self.content {
            Content::Scalar { text, .. } => is_garbled(text),
            Content::List(_) => false,
            Content::Map(entries) => entries.iter().any(|(key, ..)| is_garbled(key)),
        };
        has_garbled_text || self.children().into_iter().any(Self::is_garbled)
    }

    fn height(&self) -> usize {
        self.children().into_iter().map(|child| child.height() + 1).max().unwrap_or_default()
    }

    /// The approximate number of bytes that a clone takes.
    fn size(&self) -> usize {
        let text = match &self.content {
            Content::Scalar { text, .. } => text.len(),
            Content::List(_) => 0,
            Content::Map(entries) => entries.iter().map(|(key, ..)| key.len()).sum(),
        };
        size_of::<Self>() + text + self.children().into_iter().map(Self::size).sum::<usize>()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct YamlError {
    /// The line number in the YAML file, starting at 1.
    pub line: usize,
    pub text: String,
}

impl YamlError {
    fn at(span: Span, text: &str) -> Self {
        Self { line: span.start.line(), text: text.into() }
    }
}

impl From<ScanError> for YamlError {
    fn from(error: ScanError) -> Self {
        Self { line: error.marker().line(), text: error.info().into() }
    }
}

/// The text of a YAML file. Comments may be in an encoding such as Latin-1, and keys and values may not.
pub fn text_of(bytes: &[u8]) -> io::Result<String> {
    let decoded = FileText::decode(bytes).strict().or_else(|error| {
        let text = FileText::decode(bytes).lossy();
        let is_only_in_comments = parse(&text).is_ok_and(|root| !root.is_garbled());
        if is_only_in_comments { Ok(text) } else { Err(error) }
    });
    Ok(decoded?.to_string())
}

/// Parses a file that must have at most one document. An empty file is an empty map.
pub fn parse(text: &str) -> Result<Node, YamlError> {
    match first_document(text)? {
        (document, None) => Ok(document),
        (_, Some(line)) => {
            Err(YamlError { line, text: "more than one document in the file".into() })
        }
    }
}

/// Parses the first document, the only one that etcd reads. Also returns the line at which further
/// content begins.
pub(super) fn first_document(text: &str) -> Result<(Node, Option<usize>), YamlError> {
    let text = repaired(text);
    let mut reader =
        Reader { parser: Parser::new_from_str(&text), anchors: HashMap::new(), aliased: 0 };
    let document = match reader.next_root()? {
        Some((event, span)) => reader.node(event, span, 0)?,
        None => return Ok((Node { line: 1, content: Content::Map(Vec::new()) }, None)),
    };
    loop {
        let next = reader.next_root();
        let next =
            next.and_then(|root| root.map(|(event, span)| reader.node(event, span, 0)).transpose());
        match next {
            Ok(None) => return Ok((document, None)),
            Ok(Some(node)) if node.is_null() => {}
            Ok(Some(Node { line, .. })) | Err(YamlError { line, .. }) => {
                return Ok((document, Some(line)));
            }
        }
    }
}

/// The text in a form that saphyr reads, with the same lines.
fn repaired(text: &str) -> String {
    let mut text = dialect::normalize(text);
    for _ in 0..MAX_REPAIRS {
        let error = Parser::new_from_str(&text).find_map(Result::err);
        match error.and_then(|error| dialect::repair(&text, &error)) {
            Some(repaired) => text = repaired,
            None => break,
        }
    }
    text
}

struct Reader<'a> {
    parser: Parser<'a, StrInput<'a>>,
    anchors: HashMap<usize, Node>,
    /// The total size of the aliases expanded so far.
    aliased: usize,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), YamlError> {
        let end = Span::default();
        Ok(self.parser.next_event().transpose()?.unwrap_or((Event::StreamEnd, end)))
    }

    /// The first parser event within the next YAML document.
    fn next_root(&mut self) -> Result<Option<(Event<'a>, Span)>, YamlError> {
        loop {
            match self.next()? {
                (Event::StreamEnd, _) => return Ok(None),
                (
                    Event::StreamStart
                    | Event::DocumentStart(_)
                    | Event::DocumentEnd
                    | Event::Nothing,
                    _,
                ) => {}
                root => return Ok(Some(root)),
            }
        }
    }

    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<Node, YamlError> {
        if depth > MAX_DEPTH {
            return Err(YamlError::at(span, "nested too deeply"));
        }
        let (anchor, content) = match event {
            Event::Scalar(text, style, anchor, tag) => {
                (anchor, scalar(text.into_owned(), style, tag.as_deref()))
            }
            Event::SequenceStart(anchor, _) => (anchor, self.list(depth)?),
            Event::MappingStart(anchor, _) => (anchor, self.map(depth)?),
            Event::Alias(anchor) => return self.alias(anchor, span, depth),
            _ => return Err(YamlError::at(span, "a value is missing")),
        };
        let node = Node { line: span.start.line(), content };
        if anchor > 0 {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn alias(&mut self, anchor: usize, span: Span, depth: usize) -> Result<Node, YamlError> {
        let node = self.anchors.get(&anchor);
        let node = node
            .ok_or_else(|| YamlError::at(span, "an alias refers to the anchor that contains it"))?;
        self.aliased += node.size();
        if self.aliased > MAX_ALIASED || depth + node.height() > MAX_DEPTH {
            return Err(YamlError::at(span, "aliases expand beyond the size limit"));
        }
        Ok(node.clone())
    }

    fn list(&mut self, depth: usize) -> Result<Content, YamlError> {
        let mut items = Vec::new();
        loop {
            match self.next()? {
                (Event::SequenceEnd, _) => return Ok(Content::List(items)),
                (event, span) => items.push(self.node(event, span, depth + 1)?),
            }
        }
    }

    fn map(&mut self, depth: usize) -> Result<Content, YamlError> {
        let mut entries: Vec<(String, usize, Node)> = Vec::new();
        // Keys that `<<` brought in, and that a later key may therefore replace.
        let mut merged: Vec<String> = Vec::new();
        loop {
            let (event, span) = self.next()?;
            if event == Event::MappingEnd {
                return Ok(Content::Map(entries));
            }
            let key = self.node(event, span, depth + 1)?;
            let Content::Scalar { text, plain } = key.content else {
                return Err(YamlError::at(span, "a key must be a string"));
            };
            let (event, span) = self.next()?;
            let value = self.node(event, span, depth + 1)?;
            let is_merge = plain && text == "<<";
            let new = if is_merge { merge(value)? } else { vec![(text, key.line, value)] };
            for entry in new {
                if let Some(at) = merged.iter().position(|key| *key == entry.0) {
                    merged.swap_remove(at);
                    entries.retain(|(key, ..)| *key != entry.0);
                }
                merged.extend(is_merge.then(|| entry.0.clone()));
                entries.push(entry);
            }
        }
    }
}

fn scalar(text: String, style: ScalarStyle, tag: Option<&Tag>) -> Content {
    let plain = style == ScalarStyle::Plain;
    match tag.map(|tag| tag.suffix.as_str()) {
        Some("null") => Content::Scalar { text, plain: true },
        Some("str") => Content::Scalar { text, plain: false },
        Some("binary") => {
            let bytes = STANDARD.decode(text.split_whitespace().collect::<String>()).ok();
            let decoded = bytes.and_then(|bytes| String::from_utf8(bytes).ok());
            Content::Scalar { text: decoded.unwrap_or(text), plain: false }
        }
        _ => Content::Scalar { text, plain },
    }
}

/// The entries that the merge key `<<` adds. In a list of maps the first has precedence, so its
/// entries come last.
fn merge(value: Node) -> Result<Vec<(String, usize, Node)>, YamlError> {
    match value.content {
        Content::Map(entries) => Ok(entries),
        Content::List(maps) => maps
            .into_iter()
            .rev()
            .map(merge)
            .collect::<Result<Vec<_>, _>>()
            .map(|maps| maps.concat()),
        Content::Scalar { .. } => Err(YamlError {
            line: value.line,
            text: "the YAML merge key << takes a section or a list of sections".into(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scalar(line: usize, text: &str, plain: bool) -> Node {
        Node { line, content: Content::Scalar { text: text.into(), plain } }
    }

    #[test]
    fn only_comments_may_be_in_a_foreign_encoding() {
        let text = text_of(b"# M\xfcller\na: b # \xe9\n").unwrap();
        assert_eq!(parse(&text), parse("\na: b\n"));
        for garbled in [&b"\na: [\"b # \xe9\"]"[..], b"\n\xe9: b", b"a: |\n  # \xe9\n", b"\n[\xe9"]
        {
            let error = text_of(garbled).unwrap_err().to_string();
            assert_eq!(error, "line 2 is not valid text; save the file as UTF-8");
        }
    }

    #[test]
    fn every_node_knows_its_line() {
        let text = "# a comment\nname: x\n\nouter:\n  inner: \"5\"\nlist: [a,\n  b]\n\
                    later: &n 7\nagain: *n\n";
        let Ok(Node { content: Content::Map(entries), .. }) = parse(text) else {
            panic!("no map");
        };
        let lines: Vec<_> = entries.iter().map(|(key, line, _)| (key.as_str(), *line)).collect();
        assert_eq!(lines, [("name", 2), ("outer", 4), ("list", 6), ("later", 8), ("again", 9)]);
        assert_eq!(entries[0].2, scalar(2, "x", true));
        assert_eq!(
            entries[1].2.content,
            Content::Map(vec![("inner".into(), 5, scalar(5, "5", false))])
        );
        assert_eq!(
            entries[2].2.content,
            Content::List(vec![scalar(6, "a", true), scalar(7, "b", true)])
        );
        assert_eq!(entries[4].2, scalar(8, "7", true));
    }

    #[test]
    fn json_is_yaml_and_nothing_is_an_empty_map() {
        assert!(
            matches!(parse("{\"name\": \"x\"}").map(|n| n.content), Ok(Content::Map(m)) if m.len() == 1)
        );
        assert_eq!(parse("# nothing\n").map(|n| n.content), Ok(Content::Map(Vec::new())));
        assert!(
            parse("a: ~").is_ok_and(|n| matches!(n.content, Content::Map(m) if m[0].2.is_null()))
        );
    }

    #[test]
    fn syntax_errors_name_their_line() {
        for (text, line) in [
            ("a: 1\nb: [x", 3),
            ("a: 1\n---\nb: 2\n", 3),
            ("[a]: 1\n", 1),
            ("a: 1\nb: &x [*x]\n", 2),
            ("a: 1\n<<: 2\n", 2),
        ] {
            assert_eq!(parse(text).map_err(|error| error.line), Err(line), "{text:?}");
        }
        assert!(parse(&"[".repeat(100)).is_err());
    }

    #[test]
    fn alias_expansion_is_limited() {
        let levels =
            (1..40).map(|level| format!("k{level}: &a{level} [*a{0}, *a{0}]\n", level - 1));
        let text = format!("k0: &a0 x\n{}", levels.collect::<String>());
        assert_eq!(parse(&text).unwrap_err().text, "aliases expand beyond the size limit");
    }
}
