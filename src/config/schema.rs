//! How a setting is declared: the [`settings!`] macro and the types that it expands to.

use std::marker::PhantomData;

use figment::value::{Dict, Value};
use serde::de::DeserializeOwned;

use super::stack::{Entry, Layer, Origin, Stack};
use super::value::{Format, Kind};

/// Declares a struct whose fields are settings. Each declaration yields the flag, the variable,
/// the key in the file, the help text, the default, and the rows in `docs/reference/configuration.md` and
/// `packaging/etcd.conf.yml`:
///
/// ```text
/// /// The help text.
/// pub field: Type = Format("flag", "default").option(..) as KEY => convert;
/// ```
///
/// * `Format` is a [`Format`], and each `.option(..)` is a builder method of [`Setting`].
/// * `as KEY` adds a [`Key`], for code that needs the setting's origin or sets its value.
/// * `=> convert` is a closure from the format's raw value to `Result<Type, String>`. Without it,
///   the format must implement `Convert<Type>`.
///
/// Fields under `derived` are not settings; `Config::extract` fills them in.
macro_rules! settings {
    (@convert $format:ident, $default:expr) => {
        |raw| Ok(<$format as $crate::value::Convert<_>>::convert(raw, $default))
    };
    (@convert $format:ident, $default:expr, $convert:expr) => { $convert };
    (
        $(#[$meta:meta])*
        $vis:vis struct $name:ident in $topic:ident {$(
            $(#[doc = $help:literal])+
            $field_vis:vis $field:ident: $ty:ty = $format:ident($flag:literal, $default:expr)
                $(.$option:ident($($argument:expr),*))* $(as $key:ident)? $(=> $convert:expr)?;
        )*}
        $(derived {$( $(#[$derived_meta:meta])* pub $derived:ident: $derived_ty:ty, )*})?
    ) => {
        $(#[$meta])*
        #[derive(Clone, Debug, PartialEq, Eq)]
        $vis struct $name {
            $( $(#[doc = $help])+ $field_vis $field: $ty, )*
            $($( $(#[$derived_meta])* pub $derived: $derived_ty, )*)?
        }

        // The anonymous const keeps these imports out of the module that calls the macro.
        const _: () = {
            use $crate::{schema as declare, stack as layers, value as formats};

            impl $name {
                pub(crate) const SETTINGS: &'static [declare::Setting] = &[$(
                    declare::Setting::new($flag, <$format as formats::Format>::KIND, $default)
                        .help(concat!($($help),+))
                        .under(declare::Topic::$topic)
                        $(.$option($($argument),*))*,
                )*];

                $($(
                    pub(crate) const $key: declare::Key<$format> =
                        declare::Key::new($flag, $default);
                )?)*

                /// Reads the struct's settings; an invalid value adds to `errors`.
                pub(crate) fn extract(
                    stack: &layers::Stack,
                    errors: &mut Vec<String>,
                ) -> Self {
                    let values = stack.values();
                    Self {
                        $($field: declare::convert(
                            declare::raw::<<$format as formats::Format>::Raw>(&values, $flag, errors),
                            settings!(@convert $format, $default $(, $convert)?),
                            errors,
                        ),)*
                        $($( $derived: Default::default(), )*)?
                    }
                }
            }

            /// The settings' declared defaults. Only `Config::default()` has derived values too.
            impl Default for $name {
                fn default() -> Self {
                    Self::extract(&declare::defaults(Self::SETTINGS), &mut Vec::new())
                }
            }
        };
    };
}

pub(super) use settings;

/// Converts a setting's raw value. On error a placeholder lets loading continue to find more
/// errors.
pub(super) fn convert<R, T: Default>(
    raw: R,
    convert: impl FnOnce(R) -> Result<T, String>,
    errors: &mut Vec<String>,
) -> T {
    convert(raw).unwrap_or_else(|error| {
        errors.push(error);
        T::default()
    })
}

/// The value of the setting `name`. Settings are read one by one because a derived `Deserialize`
/// is compiled for each of figment's deserializers, and for each struct.
pub(super) fn raw<T: DeserializeOwned + Default>(
    values: &Dict,
    name: &str,
    errors: &mut Vec<String>,
) -> T {
    let read = |value: Option<&Value>| {
        let value = value.ok_or_else(|| format!("--{name} has no value"))?;
        value.deserialize().map_err(|error| format!("--{name}: {error}"))
    };
    convert(values.get(name), read, errors)
}

/// Layered settings with only the bottom layer: the defaults of `settings`.
pub(super) fn defaults<'a>(settings: impl IntoIterator<Item = &'a Setting>) -> Stack {
    let default = |setting: &Setting| Some((setting.name.to_owned(), setting.default_value()?));
    Stack::new(settings.into_iter().filter_map(default).collect::<Dict>())
}

/// A heading in `--help`, in the manual and in the sample file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Member,
    Clustering,
    Security,
    Logging,
    Other,
}

impl Topic {
    pub(super) const fn title(self) -> &'static str {
        match self {
            Self::Member => "Member",
            Self::Clustering => "Clustering",
            Self::Security => "Security",
            Self::Logging => "Logging, monitoring and profiling",
            Self::Other => "Other",
        }
    }
}

/// The declaration of one setting.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setting {
    /// The name of the flag or feature gate, and the key in the [`Stack`].
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The setting's default, written as on the command line.
    pub(super) default: &'static str,
    pub(super) help: &'static str,
    pub(super) topic: Topic,
    /// Why the setting has no effect on this server, if it has none.
    pub(super) no_effect: Option<&'static str>,
    /// Whether the help, the completion and the manual leave the setting out.
    pub(super) is_hidden: bool,
    /// Whether leaving the setting unset differs from every value, so that no default is shown.
    pub(super) is_unset_distinct: bool,
    /// Older names of the setting, accepted as flag, environment variable and YAML key.
    pub(super) aliases: &'static [&'static str],
    /// The setting's key paths in the YAML file; `None` if its name is its key.
    file_keys: Option<&'static [&'static str]>,
}

impl Setting {
    pub(super) const fn new(name: &'static str, kind: Kind, default: &'static str) -> Self {
        let topic = Topic::Other;
        Self {
            name,
            kind,
            default,
            help: "",
            topic,
            no_effect: None,
            is_hidden: false,
            is_unset_distinct: false,
            aliases: &[],
            file_keys: None,
        }
    }

    pub(super) const fn help(self, help: &'static str) -> Self {
        Self { help: help.trim_ascii_start(), ..self }
    }

    pub(super) const fn under(self, topic: Topic) -> Self {
        Self { topic, ..self }
    }

    pub(super) const fn hidden(self) -> Self {
        Self { is_hidden: true, ..self }
    }

    pub(super) const fn unset_is_distinct(self) -> Self {
        Self { is_unset_distinct: true, ..self }
    }

    /// Whether this is a flag that has an effect, and is offered to operators.
    pub(super) fn is_documented_flag(&self) -> bool {
        self.no_effect.is_none() && !self.is_gate() && !self.is_hidden
    }

    pub(super) const fn one_of(self, choices: &'static [&'static str]) -> Self {
        Self { kind: Kind::Choice(choices), ..self }
    }

    pub(super) const fn aliases(self, aliases: &'static [&'static str]) -> Self {
        Self { aliases, ..self }
    }

    pub(super) const fn file_keys(self, keys: &'static [&'static str]) -> Self {
        Self { file_keys: Some(keys), ..self }
    }

    /// Marks the setting as having no effect: it is accepted with a warning that gives `reason`.
    pub(super) const fn no_effect(self, reason: &'static str) -> Self {
        Self { no_effect: Some(reason), ..self }
    }

    /// Feature gates have no flag or variable of their own name.
    pub(super) const fn is_gate(&self) -> bool {
        matches!(self.kind, Kind::Gate(_))
    }

    /// The setting's flag names, the current one before older aliases.
    pub(super) fn flags(&self) -> impl Iterator<Item = &'static str> + use<> {
        (!self.is_gate()).then_some(self.name).into_iter().chain(self.aliases.iter().copied())
    }

    /// The setting's key paths in the YAML file, the current one before older aliases.
    pub(super) fn paths(&self) -> impl Iterator<Item = &'static str> + use<> {
        let own = self.file_keys.is_none() && !self.is_gate() && self.kind != Kind::Removed;
        let keys = self.file_keys.unwrap_or_default().iter().copied();
        own.then_some(self.name).into_iter().chain(keys).chain(self.aliases.iter().copied())
    }

    /// The setting's parsed default; `None` for a removed flag, so that no value counts as default.
    pub(super) fn default_value(&self) -> Option<Value> {
        self.kind.parse(self.default).ok().filter(|_| self.kind != Kind::Removed)
    }
}

/// A typed handle of a setting in a [`Stack`].
pub(crate) struct Key<F> {
    pub(super) name: &'static str,
    default: &'static str,
    format: PhantomData<F>,
}

impl<F> Clone for Key<F> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<F> Copy for Key<F> {}

impl<F: Format> Key<F> {
    pub(super) const fn new(name: &'static str, default: &'static str) -> Self {
        Self { name, default, format: PhantomData }
    }

    pub(super) fn default_value(self) -> F::Raw {
        deserialize(F::KIND.parse(self.default).ok())
    }

    /// The setting's effective value, after all sources are merged.
    pub(super) fn get(self, stack: &Stack) -> F::Raw {
        deserialize(stack.values().remove(self.name))
    }

    pub(super) fn is_set(self, stack: &Stack) -> bool {
        stack.origin(self.name).is_some()
    }

    /// The kind of source (such as file or flag) that set the setting; `None` for the default.
    pub(super) fn layer(self, stack: &Stack) -> Option<Layer> {
        stack.origin(self.name).map(|origin| origin.layer)
    }

    pub(super) fn is_derived(self, stack: &Stack) -> bool {
        self.layer(stack) == Some(Layer::Derived)
    }

    /// Whether the setting's value equals its default, even if the user set it.
    pub(super) fn has_default(self, stack: &Stack) -> bool {
        self.get(stack) == self.default_value()
    }

    /// The name that the user wrote for this setting in the source that takes precedence.
    pub(super) fn spelling(self, stack: &Stack) -> String {
        let last = stack.origins(self.name).last();
        last.map_or_else(|| self.name.to_owned(), |(spelling, _)| spelling)
    }

    /// Sets a value that follows from the settings named in `from`.
    pub(super) fn derive(self, stack: &mut Stack, value: F::Raw, from: &str) {
        stack.merge([Entry::new(self.name, value, Origin::derived(from))]);
    }
}

fn deserialize<T: DeserializeOwned + Default>(value: Option<Value>) -> T {
    value.and_then(|value| value.deserialize().ok()).unwrap_or_default()
}
