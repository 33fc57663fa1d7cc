//! Layered settings on figment, shared by the server and `etcdctl`.
//!
//! figment keeps one `Metadata` per provider, while every value has its own line, variable or
//! flag. So each value is a provider, an [`Entry`], and its [`Origin`] is stored in that metadata.

use std::fmt;

use figment::providers::Serialized;
use figment::value::{Dict, Map, Value};
use figment::{Error, Figment, Metadata, Profile, Provider, Source};

/// The kind of source that a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Layer {
    File,
    Environment,
    Flag,
    /// The value was computed from other settings.
    Derived,
}

impl Layer {
    const ALL: [Self; 4] = [Self::File, Self::Environment, Self::Flag, Self::Derived];

    const fn name(self) -> &'static str {
        match self {
            Self::File => "file",
            Self::Environment => "environment",
            Self::Flag => "flag",
            Self::Derived => "follows from",
        }
    }

    /// The layer of a displayed [`Origin`].
    pub(crate) fn of(origin: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|layer| origin.starts_with(layer.name()))
    }
}

/// Where a value was set. Displays as `file PATH:LINE`, `environment NAME`, `flag --NAME` or
/// `follows from WHAT`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Origin {
    pub layer: Layer,
    pub location: String,
}

impl Origin {
    pub fn file(path: impl fmt::Display, line: usize) -> Self {
        Self { layer: Layer::File, location: format!("{path}:{line}") }
    }

    pub fn variable(name: &str) -> Self {
        Self { layer: Layer::Environment, location: name.to_owned() }
    }

    pub fn flag(name: &str) -> Self {
        Self { layer: Layer::Flag, location: format!("--{name}") }
    }

    pub fn derived(from: impl fmt::Display) -> Self {
        Self { layer: Layer::Derived, location: from.to_string() }
    }

    /// Reads a setting's origin from figment's metadata; `None` for a default.
    fn of(metadata: &Metadata) -> Option<Self> {
        let layer = Layer::ALL.into_iter().find(|layer| layer.name() == metadata.name)?;
        Some(Self { layer, location: metadata.source.as_ref()?.custom()?.to_owned() })
    }
}

impl fmt::Display for Origin {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.layer.name(), self.location)
    }
}

/// One value that the user gave for a setting, with its origin.
#[derive(Clone, Debug)]
pub struct Entry {
    /// The setting's current name.
    pub key: &'static str,
    /// The name that the user wrote: the key, an older alias, or a path in the file.
    pub spelling: String,
    pub value: Value,
    pub origin: Origin,
}

impl Entry {
    pub fn new(key: &'static str, value: impl Into<Value>, origin: Origin) -> Self {
        Self { key, spelling: key.to_owned(), value: value.into(), origin }
    }
}

impl Provider for Entry {
    fn metadata(&self) -> Metadata {
        let key = self.key;
        let spelling = self.spelling.clone();
        // figment's metadata names a key through this closure: use the name that the user wrote.
        Metadata::from(self.origin.layer.name(), Source::Custom(self.origin.location.clone()))
            .interpolater(
                move |_: &Profile, keys: &[&str]| {
                    if keys == [key] { spelling.clone() } else { String::new() }
                },
            )
    }

    fn data(&self) -> Result<Map<Profile, Dict>, Error> {
        Ok(Profile::Default.collect(Dict::from([(self.key.to_owned(), self.value.clone())])))
    }
}

/// Layered settings: defaults with the user's values merged on top; the last value of a key wins.
#[derive(Clone, Debug, Default)]
pub struct Stack(Figment);

impl Stack {
    pub fn new(defaults: Dict) -> Self {
        Self(Figment::from(Serialized::defaults(defaults)))
    }

    pub fn merge(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.0 = entries.into_iter().fold(std::mem::take(&mut self.0), Figment::merge);
    }

    /// A copy of these layered settings with `entries` merged on top.
    pub fn with(&self, entries: &[Entry]) -> Self {
        Self(entries.iter().fold(self.0.clone(), Figment::merge))
    }

    /// The effective value of every setting, after all sources are merged.
    pub fn values(&self) -> Dict {
        let data = self.0.data().ok();
        data.and_then(|mut data| data.remove(&Profile::Default)).unwrap_or_default()
    }

    /// Spelling and origin of each value given for the setting `key`, in rising precedence.
    pub(crate) fn origins(&self, key: &str) -> impl Iterator<Item = (String, Origin)> {
        self.0.metadata().filter_map(move |metadata| {
            let spelling = metadata.interpolate(&Profile::Default, &[key]);
            let origin = if spelling.is_empty() { None } else { Origin::of(metadata) };
            Some((spelling, origin?))
        })
    }

    /// Where the effective value of the setting `key` was set; `None` if it is the default.
    pub fn origin(&self, key: &str) -> Option<Origin> {
        self.origins(key).last().map(|(_, origin)| origin)
    }

    /// Where the setting `key` was set, as text for messages, or `default`.
    pub fn describe(&self, key: &str) -> String {
        self.origin(key).map_or_else(|| "default".to_owned(), |origin| origin.to_string())
    }
}
