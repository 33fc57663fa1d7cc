//! The output of `du` and `ls`.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use etcd_base::types::byte_size::byte_size;
use etcd_base::types::go_formats::escape;
use etcd_command::failure::Failure;
use etcd_command::format::Format;
use etcd_command::format::json::{self, Object};
use etcd_proto::load::{KeyUsage, ListResponse, PrefixUsage, Space, UsageResponse};

/// Prefixes in a brief tree, and keys in each of its lists.
const BRIEF_PREFIXES: usize = 20;
const BRIEF_KEYS: usize = 5;
const BAR_WIDTH: usize = 12;

#[derive(Clone, Copy)]
pub enum Style {
    Text { is_hex: bool },
    Json,
}

impl Style {
    pub fn new(format: Format, is_hex: bool) -> Result<Self, Failure> {
        match format {
            Format::Simple | Format::Table => Ok(Self::Text { is_hex }),
            Format::Json => Ok(Self::Json),
            Format::Fields => Err(Failure::unsupported("fields")),
            Format::Protobuf => Err(Failure::unsupported("protobuf")),
        }
    }

    /// `is_brief` cuts the text to about one screen.
    pub fn usage(self, response: &UsageResponse, is_brief: bool) -> String {
        let none = PrefixUsage::default();
        let root = response.root.as_ref().unwrap_or(&none);
        let Self::Text { is_hex } = self else {
            let object = Object::default()
                .always("header", json::header(response.header.as_ref()))
                .always("root", prefix_json(root))
                .always("largest", keys_json(&response.largest))
                .always("most_revisions", keys_json(&response.most_revisions));
            return object.end() + "\n";
        };
        let (max_prefixes, max_keys) =
            if is_brief { (BRIEF_PREFIXES, BRIEF_KEYS) } else { (usize::MAX, usize::MAX) };
        let shown = largest_prefixes(root, max_prefixes);
        let mut text = Text { out: String::new(), whole: total(root.space), shown, is_hex };
        text.tree(root);
        text.keys("LARGEST KEYS", response.largest.iter().take(max_keys));
        let rewritten = response.most_revisions.iter().take(max_keys);
        let rewritten = rewritten.filter(|key| key.space.is_some_and(|space| space.revisions > 1));
        text.keys("KEYS WITH THE MOST REVISIONS", rewritten);
        text.out
    }

    /// One page of a listing. The pages together make one JSON object.
    pub fn page(self, page: &ListResponse, is_first: bool) -> String {
        if let Self::Text { is_hex } = self {
            return page.entries.iter().map(|entry| name(&entry.name, is_hex) + "\n").collect();
        }
        let mut out = String::new();
        if is_first {
            out = format!("{{\"header\":{},\"entries\":[", json::header(page.header.as_ref()));
        }
        for (index, entry) in page.entries.iter().enumerate() {
            let object = Object::default()
                .always("name", json::bytes(&entry.name))
                .always("is_prefix", entry.is_prefix);
            out += if is_first && index == 0 { "" } else { "," };
            out += &object.end();
        }
        out + if page.more { "" } else { "]}\n" }
    }
}

fn name(key: &[u8], is_hex: bool) -> String {
    if is_hex { key.iter().map(|byte| format!("\\x{byte:02x}")).collect() } else { escape(key) }
}

fn total(space: Option<Space>) -> u64 {
    space.map_or(0, |space| space.live_bytes.saturating_add(space.history_bytes))
}

/// The sorted names of the `max` largest prefixes below `root`. Each one's parent is among them.
fn largest_prefixes(root: &PrefixUsage, max: usize) -> Vec<&[u8]> {
    let mut names = Vec::new();
    let mut nodes = Vec::new();
    let mut candidates = BinaryHeap::new();
    let mut parent = root;
    while names.len() < max {
        for child in &parent.children {
            candidates.push((total(child.space), Reverse(nodes.len())));
            nodes.push(child);
        }
        let Some((_, Reverse(index))) = candidates.pop() else { break };
        parent = nodes[index];
        names.push(&*parent.prefix);
    }
    names.sort_unstable();
    names
}

struct Text<'a> {
    out: String,
    /// The bytes of a full bar.
    whole: u64,
    /// The sorted names of the prefixes that get a line.
    shown: Vec<&'a [u8]>,
    is_hex: bool,
}

impl Text<'_> {
    fn tree(&mut self, root: &PrefixUsage) {
        self.line(["TOTAL", "", "LIVE", "HISTORY", "KEYS", "PREFIX"]);
        let label = if root.prefix.is_empty() {
            "(all keys)".to_owned()
        } else {
            name(&root.prefix, self.is_hex)
        };
        let space = root.space.unwrap_or_default();
        self.row(space, space.keys, &label);
        self.below(root, "");
    }

    fn children<'u>(&self, parent: &'u PrefixUsage) -> Vec<&'u PrefixUsage> {
        let is_shown = |child: &&PrefixUsage| self.shown.binary_search(&&*child.prefix).is_ok();
        parent.children.iter().filter(is_shown).collect()
    }

    /// Skips the levels that hold nothing but one longer prefix.
    fn longest<'u>(&self, usage: &'u PrefixUsage) -> &'u PrefixUsage {
        match self.children(usage).as_slice() {
            [only] if only.space == usage.space => self.longest(only),
            _ => usage,
        }
    }

    fn below(&mut self, parent: &PrefixUsage, indent: &str) {
        let children = self.children(parent);
        let rest = children.iter().fold(parent.space.unwrap_or_default(), |rest, child| {
            without(rest, child.space.unwrap_or_default())
        });
        let has_rest = !children.is_empty() && rest != Space::default();
        for (index, child) in children.iter().enumerate() {
            let is_last = index + 1 == children.len() && !has_rest;
            let (branch, stem) = if is_last { ("└─ ", "   ") } else { ("├─ ", "│  ") };
            let child = self.longest(child);
            let label = format!("{indent}{branch}{}", name(&child.prefix, self.is_hex));
            let space = child.space.unwrap_or_default();
            self.row(space, space.keys, &label);
            self.below(child, &format!("{indent}{stem}"));
        }
        if has_rest {
            let hidden = (parent.children.len() - children.len()) as u64;
            let label = match parent.omitted.saturating_add(hidden) {
                0 => "(keys at this level)".to_owned(),
                1 => "(the rest, with 1 prefix)".to_owned(),
                count => format!("(the rest, with {count} prefixes)"),
            };
            self.row(rest, rest.keys, &format!("{indent}└─ {label}"));
        }
    }

    fn keys<'u>(&mut self, title: &str, keys: impl Iterator<Item = &'u KeyUsage>) {
        for (index, key) in keys.enumerate() {
            if index == 0 {
                self.out.push('\n');
                self.line(["TOTAL", "", "LIVE", "HISTORY", "REVISIONS", title]);
            }
            let space = key.space.unwrap_or_default();
            let remark = if space.keys == 0 { " (deleted)" } else { "" };
            self.row(space, space.revisions, &(name(&key.key, self.is_hex) + remark));
        }
    }

    fn row(&mut self, space: Space, count: u64, label: &str) {
        let all = total(Some(space));
        let cells = self.cells(all);
        let live_cells = self.cells(space.live_bytes);
        let bar = "█".repeat(live_cells) + &"░".repeat(cells - live_cells);
        let [all, live, history] = [all, space.live_bytes, space.history_bytes].map(byte_size);
        self.line([&all, &bar, &live, &history, &count.to_string(), label]);
    }

    /// The length of a bar, rounded.
    fn cells(&self, bytes: u64) -> usize {
        let whole = u128::from(self.whole.max(1));
        let cells = (u128::from(bytes) * BAR_WIDTH as u128 + whole / 2) / whole;
        usize::try_from(cells).map_or(BAR_WIDTH, |cells| cells.min(BAR_WIDTH))
    }

    fn line(&mut self, [all, bar, live, history, count, label]: [&str; 6]) {
        self.out +=
            &format!("{all:>7} {bar:BAR_WIDTH$} {live:>7} {history:>7} {count:>9}  {label}\n");
    }
}

fn without(whole: Space, part: Space) -> Space {
    Space {
        keys: whole.keys.saturating_sub(part.keys),
        live_bytes: whole.live_bytes.saturating_sub(part.live_bytes),
        history_bytes: whole.history_bytes.saturating_sub(part.history_bytes),
        revisions: whole.revisions.saturating_sub(part.revisions),
    }
}

fn space_json(field: &str, key: &[u8], space: Option<Space>) -> Object {
    let space = space.unwrap_or_default();
    Object::default()
        .always(field, json::bytes(key))
        .always("keys", space.keys)
        .always("live_bytes", space.live_bytes)
        .always("history_bytes", space.history_bytes)
        .always("revisions", space.revisions)
}

fn prefix_json(usage: &PrefixUsage) -> String {
    space_json("prefix", &usage.prefix, usage.space)
        .always("children", json::array(usage.children.iter().map(prefix_json)))
        .always("omitted", usage.omitted)
        .end()
}

fn keys_json(keys: &[KeyUsage]) -> String {
    json::array(keys.iter().map(|key| space_json("key", &key.key, key.space).end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: Style = Style::Text { is_hex: false };

    fn node(
        prefix: &str,
        [keys, live, history]: [u64; 3],
        children: Vec<PrefixUsage>,
    ) -> PrefixUsage {
        let space = Space { keys, live_bytes: live, history_bytes: history, revisions: keys };
        PrefixUsage { prefix: prefix.to_owned().into(), space: Some(space), children, omitted: 0 }
    }

    #[test]
    fn the_tree_skips_single_levels_and_accounts_for_the_rest() {
        let types = vec![node("/r/a/", [4, 300, 300], vec![]), node("/r/b/", [2, 300, 0], vec![])];
        let registry = PrefixUsage { omitted: 3, ..node("/r/", [9, 800, 300], types) };
        let root = node("", [10, 900, 300], vec![node("/", [9, 800, 300], vec![registry])]);
        let space = Space { keys: 0, live_bytes: 0, history_bytes: 200, revisions: 2 };
        let largest = vec![KeyUsage { key: "/r/a/\n".into(), space: Some(space) }];
        let response = UsageResponse { root: Some(root), largest, ..UsageResponse::default() };
        let expected = [
            "  TOTAL                 LIVE HISTORY      KEYS  PREFIX",
            " 1.2 kB █████████░░░   900 B   300 B        10  (all keys)",
            " 1.1 kB ████████░░░    800 B   300 B         9  ├─ /r/",
            "  600 B ███░░░         300 B   300 B         4  │  ├─ /r/a/",
            "  300 B ███            300 B     0 B         2  │  ├─ /r/b/",
            "  200 B ██             200 B     0 B         3  │  └─ (the rest, with 3 prefixes)",
            "  100 B █              100 B     0 B         1  └─ (keys at this level)",
            "",
            "  TOTAL                 LIVE HISTORY REVISIONS  LARGEST KEYS",
            "  200 B ░░               0 B   200 B         2  /r/a/\\n (deleted)",
        ];
        assert_eq!(TEXT.usage(&response, false).lines().collect::<Vec<_>>(), expected);
    }

    #[test]
    fn a_brief_tree_has_the_largest_prefixes_of_all_levels() {
        let small = |n| node(&format!("a/{n}/"), [1, 10, 0], vec![]);
        let a = node("a/", [50, 500, 0], (0..50).map(small).collect());
        let root = node("", [51, 600, 0], vec![a, node("b/", [1, 100, 0], vec![])]);
        let response = UsageResponse { root: Some(root), ..UsageResponse::default() };
        let text = TEXT.usage(&response, true);
        assert_eq!(text.lines().count(), BRIEF_PREFIXES + 3, "{text}");
        assert!(
            text.contains("(the rest, with 32 prefixes)") && text.ends_with("└─ b/\n"),
            "{text}"
        );
        assert_eq!(TEXT.usage(&response, false).lines().count(), 54);
    }
}
