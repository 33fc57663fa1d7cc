//! `/debug/vars`: process and Raft status as JSON.

use std::sync::Arc;

use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderValue, Method, StatusCode};
use axum::response::Response;
use serde_json::{Value, json};

use super::respond;
use crate::Backend;
use etcd_base::telemetry::metrics;
use etcd_config::masked_command_line;

/// Serves etcd's four variables. `memstats` has only the fields that apply without Go's runtime.
pub(super) async fn vars(State(backend): State<Arc<Backend>>, method: Method) -> Response {
    if method != Method::GET {
        return respond::method_not_allowed();
    }
    let process = metrics::process();
    let memory = json!({ "Alloc": process.resident_bytes, "Sys": process.virtual_bytes });
    let vars: [(&str, Value); 4] = [
        ("cmdline", json!(masked_command_line())),
        ("file_descriptor_limit", json!(process.file_limit)),
        ("memstats", memory),
        ("raft.status", backend.raft_status()),
    ];
    let lines: Vec<String> =
        vars.iter().map(|(name, value)| format!("\"{name}\": {value}")).collect();
    let body = format!("{{\n{}\n}}\n", lines.join(",\n"));
    let kind = HeaderValue::from_static("application/json; charset=utf-8");
    respond::with(StatusCode::OK, [(CONTENT_TYPE, kind)], body)
}
