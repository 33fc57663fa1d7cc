//! The samples of a `/metrics` page, in Prometheus' text format.

use crate::types::go_formats::scan_quoted;

#[derive(Debug)]
pub struct Sample {
    pub name: String,
    pub labels: Vec<(String, String)>,
    pub value: f64,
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
    pub fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(label, _)| label == name).map_or("", |(_, value)| value)
    }
}

/// Empty if the page could not be read.
#[derive(Debug, Default)]
pub struct Metrics(pub Vec<Sample>);

impl Metrics {
    pub fn parse(page: &str) -> Self {
        Self(page.lines().filter_map(Sample::parse).collect())
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &Sample> {
        self.0.iter().filter(move |sample| sample.name == name)
    }

    pub fn value(&self, name: &'static str) -> Option<f64> {
        self.all(name).next().map(|sample| sample.value)
    }

    pub fn is_set(&self, name: &'static str) -> bool {
        self.value(name).is_some_and(|value| value > 0.0)
    }

    /// The first sample whose `label` has this text.
    pub fn with(&self, name: &'static str, label: &str, text: &str) -> Option<&Sample> {
        self.all(name).find(|sample| sample.label(label) == text)
    }

    /// The value that a sample of a later page had on this one.
    pub fn value_of(&self, later: &Sample) -> f64 {
        let same = self.0.iter().find(|one| one.name == later.name && one.labels == later.labels);
        same.map_or(0.0, |sample| sample.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::telemetry::metrics::Registry;

    #[test]
    fn a_rendered_page_is_read_back_whatever_its_labels_contain() {
        for text in ["", "a b", "a\"} 2", "a=b,c=\"d\"", "{\\n\n\u{e9}"] {
            let registry = Registry::new();
            let gauges = registry.gauge_vec("info", "Help 1", &["first", "second"]);
            gauges.with_label_values(&[text, "last"]).set(1 << 33);
            let metrics = Metrics::parse(&registry.render());
            assert_eq!(metrics.0.len(), 1, "{text}");
            let sample = metrics.with("info", "first", text).unwrap();
            assert_eq!((sample.label("second"), sample.label("third")), ("last", ""));
            assert_eq!(sample.value, 8_589_934_592.0);
        }
    }

    #[test]
    fn a_name_matches_whole_and_its_first_sample_counts() {
        let metrics = Metrics::parse("up_total 7\nup{to=\"a\"} 0\nup{to=\"b\"} +Inf\n");
        assert_eq!((metrics.value("up"), metrics.value("u")), (Some(0.0), None));
        assert!(metrics.is_set("up_total") && !metrics.is_set("up"));
        let later = Metrics::parse("up{to=\"b\"} 1\nup{to=\"c\"} 1\n");
        let earlier = later.all("up").map(|sample| metrics.value_of(sample));
        assert_eq!(Vec::from_iter(earlier), [f64::INFINITY, 0.0]);
    }

    #[test]
    fn lines_that_are_no_samples_are_skipped() {
        assert!(Metrics::parse("# up 1\n\nup\nup one\nup{to=a} 1\nup{to=\"a 1\n").is_empty());
    }
}
