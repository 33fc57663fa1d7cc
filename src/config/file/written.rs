//! How a setting is written into the file. The Go etcd, to which the operator may return, takes only
//! the type that it has for the setting.

use crate::settings::{self, member::Member};
use crate::value::{Kind, words};

/// The value of the flag `name` as YAML. An invalid value stays text, for the check to refuse.
pub fn yaml_value(name: &str, text: &str) -> String {
    let Some(setting) = settings::by_flag(name) else { return quoted(text) };
    match (setting.kind, setting.kind.parse(text)) {
        (Kind::List, _) if setting.name != Member::HOST_WHITELIST.name => {
            let items: Vec<String> = words(text).iter().map(|word| quoted(word)).collect();
            format!("[{}]", items.join(", "))
        }
        (kind @ (Kind::Bool | Kind::Uint(_) | Kind::Int), Ok(value)) => kind.display(&value),
        (Kind::Duration, Ok(nanoseconds)) => {
            format!(
                "{} # {}",
                Kind::Int.display(&nanoseconds),
                Kind::Duration.display(&nanoseconds)
            )
        }
        _ => quoted(text),
    }
}

/// Within single quotes, only the quote itself needs escaping.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_has_the_type_of_its_setting() {
        for (name, text, yaml) in [
            ("auto-compaction-retention", "24", "'24'"),
            ("name", "true", "'true'"),
            ("log-outputs", "stderr, /it's", "['stderr', '/it''s']"),
            ("host-whitelist", "a,b", "'a,b'"),
            ("grpc-keepalive-timeout", "30s", "30000000000 # 30s"),
            ("enable-pprof", "1", "true"),
            ("max-txn-ops", "0x10", "16"),
            ("max-txn-ops", "many", "'many'"),
        ] {
            assert_eq!(yaml_value(name, text), yaml);
        }
    }
}
