//! The samples of a `/metrics` page, in Prometheus' text format.

use etcd_base::types::go_formats::scan_quoted;

#[derive(Debug)]
pub(super) struct Sample {
    pub(super) name: String,
    pub(super) labels: Vec<(String, String)>,
    pub(super) value: f64,
}

impl Sample {
    fn parse(line: &str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ').filter(|_| !line.starts_with('#'))?;
        let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));
        let mut labels = Vec::new();
        while let Some((label, quoted)) = rest.split_once('=') {
            let (text, tail) = scan_quoted(quoted.as_bytes())?;
            let label = label.trim_start_matches(',').to_owned();
            labels.push((label, String::from_utf8_lossy(&text).into_owned()));
            rest = std::str::from_utf8(tail).ok()?;
        }
        Some(Self { name: name.to_owned(), labels, value: value.parse().ok()? })
    }

    /// The value of a label; empty if there is none.
    pub(super) fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(label, _)| label == name).map_or("", |(_, value)| value)
    }
}

/// Empty if the page could not be read.
#[derive(Debug, Default)]
pub(super) struct Metrics(pub(super) Vec<Sample>);

impl Metrics {
    pub(super) fn parse(page: &str) -> Self {
        Self(page.lines().filter_map(Sample::parse).collect())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn all(&self, name: &'static str) -> impl Iterator<Item = &Sample> {
        self.0.iter().filter(move |sample| sample.name == name)
    }

    pub(super) fn value(&self, name: &'static str) -> Option<f64> {
        self.all(name).next().map(|sample| sample.value)
    }

    pub(super) fn is_set(&self, name: &'static str) -> bool {
        self.value(name).is_some_and(|value| value > 0.0)
    }

    /// The first sample whose `label` has this text.
    pub(super) fn with(&self, name: &'static str, label: &str, text: &str) -> Option<&Sample> {
        self.all(name).find(|sample| sample.label(label) == text)
    }

    /// The value that a sample of a later page had on this one.
    pub(super) fn value_of(&self, later: &Sample) -> f64 {
        let same = self.0.iter().find(|one| one.name == later.name && one.labels == later.labels);
        same.map_or(0.0, |sample| sample.value)
    }
}
