//! Formats responses in the output formats of `--write-out`.

pub(crate) mod alarms;
pub(crate) mod auth;
pub(crate) mod downgrade;
pub(crate) mod endpoints;
pub(crate) mod fields;
mod json;
pub(crate) mod lease;
pub(crate) mod limits;
pub(crate) mod members;
mod simple;

use prost::Message;

use etcd_base::types::version::Level;
use etcd_command::failure::Failure;
use etcd_command::format::{Format, table};
use etcd_proto::etcdserverpb::response_op::Response;
use etcd_proto::etcdserverpb::{
    DeleteRangeResponse, PutResponse, RangeResponse, ResponseHeader, TxnResponse, WatchResponse,
};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Output {
    pub(crate) format: Format,
    /// The etcdctl release whose output layout is used, whatever the server's version.
    pub(crate) level: Level,
    /// Print keys and values as `\xNN` escapes.
    pub(crate) hex: bool,
    /// Print values without their keys.
    pub(crate) value_only: bool,
}

impl Output {
    /// Whether IDs are hexadecimal in the `fields` and `json` formats, as with `--hex` in etcd 3.7.
    fn has_hex_ids(self) -> bool {
        self.hex && self.level == Level::V3_7
    }
}

impl From<Format> for Output {
    fn from(format: Format) -> Self {
        Self { format, level: Level::V3_5, hex: false, value_only: false }
    }
}

/// One endpoint's result in `endpoint health`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Health {
    pub(crate) endpoint: String,
    pub(crate) healthy: bool,
    pub(crate) took: String,
    pub(crate) error: String,
}

pub(crate) enum KvResponse<'a> {
    Get(&'a RangeResponse),
    Put(&'a PutResponse),
    Del(&'a DeleteRangeResponse),
    Txn(&'a TxnResponse),
    Watch(&'a WatchResponse),
}

impl<'a> KvResponse<'a> {
    /// The responses nested in a transaction's response.
    fn inner(response: &'a TxnResponse) -> impl Iterator<Item = Self> {
        response.responses.iter().filter_map(|one| {
            Some(match one.response.as_ref()? {
                Response::ResponseRange(response) => Self::Get(response),
                Response::ResponsePut(response) => Self::Put(response),
                Response::ResponseDeleteRange(response) => Self::Del(response),
                Response::ResponseTxn(response) => Self::Txn(response),
            })
        })
    }
}

pub(crate) fn render(output: Output, response: &KvResponse<'_>) -> Result<Vec<u8>, Failure> {
    match output.format {
        Format::Simple => Ok(simple::render(output, response)),
        Format::Json => Ok(json::render(output.level, response).into_bytes()),
        Format::Fields => Ok(fields::render(output, response).into_bytes()),
        Format::Table => Err(Failure::unsupported("table")),
        Format::Protobuf => Ok(match response {
            KvResponse::Get(response) => response.encode_to_vec(),
            KvResponse::Put(response) => response.encode_to_vec(),
            KvResponse::Del(response) => response.encode_to_vec(),
            KvResponse::Txn(response) => response.encode_to_vec(),
            KvResponse::Watch(response) => {
                // etcd's client does not print a watch's ID, fragment flag or cancel reason.
                let mut response = WatchResponse::clone(response);
                response.watch_id = 0;
                response.fragment = false;
                response.cancel_reason.clear();
                response.encode_to_vec()
            }
        }),
    }
}

pub(crate) fn render_health(output: Output, all: &[Health]) -> Result<String, Failure> {
    match output.format {
        Format::Simple => Ok(simple::health(all)),
        Format::Json => Ok(json::health(all)),
        Format::Fields => Ok(fields::health(all)),
        Format::Table => Ok(health_table(output.level, all)),
        Format::Protobuf => Err(Failure::unsupported("protobuf")),
    }
}

fn health_table(level: Level, all: &[Health]) -> String {
    let rows: Vec<Vec<String>> = all
        .iter()
        .map(|one| {
            let healthy = one.healthy.to_string();
            vec![one.endpoint.clone(), healthy, one.took.clone(), one.error.clone()]
        })
        .collect();
    table::draw(level, &["endpoint", "health", "took", "error"], &rows)
}

fn header_of(header: Option<&ResponseHeader>) -> ResponseHeader {
    header.copied().unwrap_or_default()
}

#[cfg(test)]
mod tests;
