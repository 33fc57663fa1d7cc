//! Responses about keys, and how they are printed.

use serde::{Deserialize, Serialize};

use super::client::{Error, Refusal, Response, hint};
use super::settings::OUTPUT;
use etcd_base::args::Values;
use etcd_command::failure::Failure;
use etcd_command::output::show;
use etcd_net::client::v2;

/// A key or a directory. The fields are in the order in which `-o json` prints them.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Node {
    pub(super) key: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) dir: bool,
    pub(super) value: String,
    pub(super) nodes: Option<Vec<Self>>,
    created_index: u64,
    pub(super) modified_index: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ttl: Option<i64>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Event {
    pub(super) action: String,
    pub(super) node: Node,
    prev_node: Option<Node>,
    /// The store's index, from the `X-Etcd-Index` header.
    #[serde(skip)]
    index: u64,
}

impl Event {
    pub(super) fn decode(response: &Response) -> Result<Self, Error> {
        let invalid = |_| {
            let why = "response is invalid json. The endpoint is probably not valid etcd cluster endpoint";
            Error::Other(format!("client: {why}{}", hint(response)))
        };
        if !response.status().is_success() {
            let Refusal { code, message, cause, index } =
                serde_json::from_slice(response.body()).map_err(invalid)?;
            return Err(Error::Other(format!("{code}: {message} ({cause}) [{index}]")));
        }
        let event: Self = serde_json::from_slice(response.body()).map_err(invalid)?;
        Ok(Self { index: v2::index(response.headers()).unwrap_or_default(), ..event })
    }

    pub(super) fn print(&self, values: &Values) -> Result<(), Failure> {
        let Node { key, value, created_index, modified_index, ttl, .. } = &self.node;
        let previous =
            self.prev_node.as_ref().map(|node| format!("PrevNode.Value: {}\n", node.value));
        let previous = previous.unwrap_or_default();
        let is_deleted = self.action == "delete";
        let text = match values.text(&OUTPUT) {
            "simple" if is_deleted => previous,
            "simple" => format!("{value}\n"),
            "extended" => {
                let ttl = ttl.unwrap_or_default();
                let index = self.index;
                let value = if is_deleted { String::new() } else { format!("\n{value}\n") };
                format!(
                    "Key: {key}\nCreated-Index: {created_index}\nModified-Index: {modified_index}\n\
                     {previous}TTL: {ttl}\nIndex: {index}\n{value}"
                )
            }
            "json" => self.json() + "\n",
            other => {
                eprintln!("Unsupported output format: {other}");
                String::new()
            }
        };
        show(text.as_bytes())
    }

    /// The event as JSON, with the characters escaped that Go's `encoding/json` escapes.
    fn json(&self) -> String {
        let json = serde_json::to_string(self).unwrap_or_default();
        let escape =
            |json: String, one: char| json.replace(one, &format!("\\u{:04x}", u32::from(one)));
        ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(json, escape)
    }
}
