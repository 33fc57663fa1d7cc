//! A member's settings as variables, for a member that moves to another unit.

use super::load::Launch;
use super::settings::{self, process::General};
use super::value::Kind;

/// A setting that a file, a variable or a flag has given a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Given {
    /// The name of its flag.
    pub name: &'static str,
    /// The name of its variable.
    pub variable: String,
    /// In the syntax of flags, and not masked.
    pub value: String,
    /// Whether the value has a password.
    pub is_secret: bool,
}

impl Launch {
    /// In the order of the help. Feature gates come last, as one setting.
    pub fn given(&self) -> Vec<Given> {
        let of = |name, value: String, is_secret| Given {
            name,
            variable: settings::variable(name),
            value,
            is_secret,
        };
        let mut given = Vec::new();
        let mut gates = Vec::new();
        for (setting, entry) in settings::effective(&self.unchecked_stack()) {
            let kind = if setting.kind == Kind::Secret { Kind::Text } else { setting.kind };
            let value = kind.display(&entry.value);
            if setting.is_gate() {
                gates.push(format!("{}={value}", setting.name));
            } else if setting.name != General::FEATURE_GATES.name && !value.is_empty() {
                let is_secret = settings::mask(setting, &value) != value;
                given.push(of(setting.name, value, is_secret));
            }
        }
        if !gates.is_empty() {
            given.push(of(General::FEATURE_GATES.name, gates.join(","), false));
        }
        given
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::load;

    #[test]
    fn the_variables_give_the_same_configuration_as_the_flags() {
        let flags = "--name=a --grpc-keepalive-interval=90m --log-outputs=stderr,stdout --debug \
             --experimental-initial-corrupt-check --feature-gates=LeaseCheckpoint=true \
             --experimental-compaction-batch-limit=7 --cors=https://a:1,https://b:2 --enable-v2=false";
        let flags = Vec::from_iter(flags.split_whitespace().map(Into::into));
        let given = Launch::new(&flags, []).given().into_iter().map(|it| (it.variable, it.value));
        assert_eq!(load(&[], given).unwrap().config, load(&flags, []).unwrap().config);
    }
}
