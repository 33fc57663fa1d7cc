//! Flag declarations: name, value type, default and help text.

use std::marker::PhantomData;
use std::ops::Deref;
use std::time::Duration;

use super::octal;
use crate::types::go_formats::{self, syntax};

pub const HELP: Flag<bool> = Flag::new("help", "show this help").short('h');

/// Declares typed flags as constants, and a list of all of them for the parser and the help:
///
/// ```text
/// flags! { FLAGS + [SHARED_FLAG];
///     LIMIT: i64 = "limit", "maximum number of results";
///     FORMAT: String = "format", "output format", default("simple"), short('w');
/// }
/// ```
///
/// The optional `+ [...]` adds flags declared elsewhere. The constants get the list's visibility.
#[doc(hidden)]
#[macro_export]
macro_rules! flags {
    ($visibility:vis $list:ident $(+ [$($shared:path),* $(,)?])?;
     $($flag:ident: $type:ty = $name:expr, $help:expr $(, $option:ident($value:expr))*;)*) => {
        $($visibility const $flag: $crate::args::Flag<$type> =
            $crate::args::Flag::new($name, $help)$(.$option($value))*;)*
        $visibility const $list: &[$crate::args::Spec] = &[$($($shared.spec,)*)? $($flag.spec),*];
    };
}
pub use flags;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Takes no separate value: `--flag`, `--flag=true` or `--flag=false`.
    Bool,
    String,
    /// Comma-separated strings. Repeating the flag appends to the list.
    List,
    Int,
    Uint,
    Duration,
}

/// A flag without its Rust type, so that different flags fit in one list.
#[derive(Clone, Copy, Debug)]
pub struct Spec {
    /// The flag's long name, without the leading dashes.
    pub name: &'static str,
    pub short: Option<char>,
    pub kind: Kind,
    /// The flag's default value, spelt as Go prints it (see [`Spec::check`]).
    pub default: &'static str,
    /// What the help prints after the name to stand for the value: `string`, `FILE`.
    pub placeholder: &'static str,
    pub help: &'static str,
}

impl Spec {
    /// Validates a value and returns it as Go prints it: `0x10` becomes `16`, `T` becomes `true`.
    /// The error is the message of Go's `strconv` or `time` package.
    pub fn check(&self, value: &str) -> Result<String, String> {
        match self.kind {
            Kind::Bool => go_formats::parse_bool(value).map(|value| value.to_string()),
            Kind::Int => go_formats::parse_int(value, 0).map(|value| value.to_string()),
            Kind::Uint => go_formats::parse_uint(value, 0).map(|value| value.to_string()),
            Kind::Duration => syntax::duration(value).map(syntax::show_duration),
            Kind::String | Kind::List => Ok(value.to_owned()),
        }
    }

    /// Warns if this flag is a number, and `value` is read as an octal one.
    pub fn warn_of_octal(&self, value: &str) {
        if matches!(self.kind, Kind::Int | Kind::Uint) {
            octal::warn(&format!("--{}", self.name), value);
        }
    }
}

/// A flag whose value is read as a `T`.
#[derive(Debug)]
pub struct Flag<T> {
    pub spec: Spec,
    value: PhantomData<fn() -> T>,
}

impl<T: Value> Flag<T> {
    /// A flag that defaults to Go's zero value of its type.
    pub const fn new(name: &'static str, help: &'static str) -> Self {
        let (default, placeholder) = match T::KIND {
            Kind::Bool => ("false", ""),
            Kind::String => ("", "string"),
            Kind::List => ("", "strings"),
            Kind::Int => ("0", "int"),
            Kind::Uint => ("0", "uint"),
            Kind::Duration => ("0s", "duration"),
        };
        let spec = Spec { name, short: None, kind: T::KIND, default, placeholder, help };
        Self { spec, value: PhantomData }
    }

    pub const fn default(mut self, canonical: &'static str) -> Self {
        self.spec.default = canonical;
        self
    }

    pub const fn short(mut self, letter: char) -> Self {
        self.spec.short = Some(letter);
        self
    }

    pub const fn placeholder(mut self, text: &'static str) -> Self {
        self.spec.placeholder = text;
        self
    }
}

impl<T> Deref for Flag<T> {
    type Target = Spec;

    fn deref(&self) -> &Spec {
        &self.spec
    }
}

/// A Rust type that a flag can have.
pub trait Value {
    const KIND: Kind;

    /// Converts a flag value that [`Spec::check`] has validated.
    fn from_checked(text: &str) -> Self;
}

macro_rules! values_parsed_by_std {
    ($($type:ty => $kind:ident),*) => {$(
        impl Value for $type {
            const KIND: Kind = Kind::$kind;

            fn from_checked(text: &str) -> Self {
                text.parse().unwrap_or_default()
            }
        }
    )*};
}
values_parsed_by_std!(bool => Bool, String => String, i64 => Int, u64 => Uint);

impl Value for Duration {
    const KIND: Kind = Kind::Duration;

    /// Parses a duration flag's validated value; a negative duration becomes zero.
    fn from_checked(text: &str) -> Self {
        go_formats::parse_duration(text).unwrap_or_default()
    }
}

impl Value for Vec<String> {
    const KIND: Kind = Kind::List;

    /// Trims the items and drops empty ones. As in pflag the list is one CSV record, so an item may
    /// be enclosed in double quotes.
    fn from_checked(text: &str) -> Self {
        let mut is_quoted = false;
        let items = text.split(|character| {
            is_quoted ^= character == '"';
            character == ',' && !is_quoted
        });
        let items = items.map(str::trim).map(|item| {
            let inner = item.strip_prefix('"').and_then(|item| item.strip_suffix('"'));
            inner.map_or_else(|| item.to_owned(), |inner| inner.replace("\"\"", "\""))
        });
        items.filter(|item| !item.is_empty()).collect()
    }
}
