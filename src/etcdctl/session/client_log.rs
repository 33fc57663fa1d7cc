//! JSON log lines on standard error, in the format of etcd's Go client.

use etcd_base::types::clock::unix_time;
use etcd_base::types::url::mask_logins;

pub(crate) fn log(level: &str, fields: &[(&str, &str)]) {
    let now = unix_time();
    let moment = time::OffsetDateTime::UNIX_EPOCH + now;
    let layout = time::macros::format_description!(
        "[year]-[month]-[day]T[hour]:[minute]:[second].[subsecond digits:6]Z"
    );
    let moment = moment.format(&layout).unwrap_or_default();
    let quoted = |text: &str| serde_json::Value::from(text).to_string();
    let mut line = format!("{{\"level\":{},\"ts\":{}", quoted(level), quoted(&moment));
    for (name, value) in fields {
        line.push_str(&format!(",{}:{}", quoted(name), quoted(&mask_logins(value))));
    }
    eprintln!("{line}}}");
}
