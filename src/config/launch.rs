//! What a server process is started with.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

/// Arguments, environment and working directory of a server.
#[derive(Clone, Debug, Default)]
pub(crate) struct Launch {
    /// Without the name of the program.
    pub(crate) args: Vec<OsString>,
    pub(crate) variables: Vec<(String, String)>,
    /// `PATH:LINE` by the name of the variable, for those that a file sets.
    pub(crate) sources: BTreeMap<String, String>,
    /// Empty for that of this process.
    pub(crate) directory: PathBuf,
}

impl Launch {
    /// A server that is started as this process was, but with `args`.
    pub(crate) fn here(args: &[OsString], env: impl IntoIterator<Item = (String, String)>) -> Self {
        Self { args: args.to_vec(), variables: env.into_iter().collect(), ..Self::default() }
    }

    /// The value of a variable.
    pub(crate) fn variable(&self, name: &str) -> Option<&str> {
        self.variables.iter().rfind(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// A flag or a variable that sets something, if there is one.
    pub(crate) fn first_setting(&self) -> Option<String> {
        let flag = self.args.first().map(|word| word.to_string_lossy().into_owned());
        let flag = flag.and_then(|word| word.split('=').next().map(str::to_owned));
        let sets = |(name, value): &&(String, String)| {
            let setting = super::table::by_variable(name).filter(|_| !value.is_empty());
            setting.is_some_and(|(setting, _)| setting.name != "version")
        };
        flag.or_else(|| self.variables.iter().find(sets).map(|(name, _)| name.clone()))
    }
}
