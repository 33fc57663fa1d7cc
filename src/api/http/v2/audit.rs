//! What the audit log takes from the requests and responses of API version 2.

use axum::RequestExt;
use axum::extract::{Path as Captured, Query, Request};
use axum::http::Method;
use axum::response::Response;

use super::path::Path;
use super::read::numbering;
use crate::Backend;
use etcd_audit::{Access, Entry, Key};
use etcd_base::types::go_formats::syntax::boolean;
use etcd_base::types::range::KeyRange;

/// Adds the v3 key of the node that a request of `/v2/keys` names.
pub(in crate::http) async fn describe_request(entry: &mut Entry, request: &mut Request) {
    let target = request.uri().path();
    if !target.starts_with("/v2/keys") {
        // The paths of the discovery service have no common prefix, and their tokens are secret.
        if !["/v2/", "/v3", "/debug/"].iter().any(|prefix| target.starts_with(prefix)) {
            let (start, end) = super::discovery::all().below();
            entry.scope = Some(KeyRange::Between(start, end));
        }
        return;
    }
    let captured = request.extract_parts::<Captured<String>>().await;
    let path = captured.map(|Captured(text)| Path::parse(&text)).unwrap_or_default();
    let query = Query::<Vec<(String, String)>>::try_from_uri(request.uri());
    let pairs = query.map(|query| query.0).unwrap_or_default();
    let is_on = |name: &str| {
        let found = pairs.iter().find(|(other, _)| other == name);
        found.is_some_and(|(_, value)| boolean(value) == Some(true))
    };
    let access = match *request.method() {
        Method::PUT | Method::POST => Access::Put,
        Method::DELETE => Access::Delete,
        _ if is_on("wait") => Access::Watch,
        _ => Access::Get,
    };
    entry.keys.push(Key::new(access, KeyRange::Single(path.key())));
    // The node may be a directory.
    let (start, end) = path.below();
    entry.scope = Some(KeyRange::Between(start, end));
    if is_on("recursive") {
        entry.flag("recursive", true);
    }
}

/// The revision that a successful request wrote or read.
pub(in crate::http) fn revision_of(backend: &Backend, response: &Response) -> Option<i64> {
    let index =
        response.headers().get("x-etcd-index").filter(|_| response.status().is_success())?;
    numbering(backend).revision(index.to_str().ok()?.parse().ok()?)
}
