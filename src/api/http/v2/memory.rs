//! Makes large forms and responses wait for their memory, like those of gRPC.

use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, HttpBody, to_bytes};
use axum::extract::Request;
use axum::http::header::CONTENT_LENGTH;
use axum::response::Response;
use tokio::time::timeout;

use super::error::{Code, V2Error};
use super::form::Form;
use super::limits::exceeded;
use super::path::Path;
use super::refused;
use super::store::Store;
use etcd_base::memory::how_to_raise;
use etcd_base::tasks::blocking::{in_place, run_blocking};
use etcd_base::types::range::KeyRange;
use etcd_net::transport::{Account, Purpose, Refusal, Reservation, charged};

/// Up to this size, the charge of the HTTP request covers its form and its response.
const COVERED_BYTES: usize = 64 << 10;
/// axum's limit for a form.
const MAX_FORM_BYTES: usize = 2 << 20;
/// How long a form may take to arrive while it holds memory for which others may wait.
const FORM_TIMEOUT: Duration = Duration::from_secs(60);
/// What a node takes beside its key and value.
const NODE_BYTES: u64 = 256;
/// The nodes are in memory beside their JSON, in which a control character takes six bytes.
const COPIES: usize = 7;

/// Reads the request's form once there is memory for it.
pub(super) async fn read_form(
    account: &Account,
    request: Request,
) -> Result<(Form, Option<Reservation>), V2Error> {
    let length = request.headers().get(CONTENT_LENGTH);
    let length = length.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    let bytes = length.unwrap_or(usize::MAX).min(MAX_FORM_BYTES);
    if bytes <= COVERED_BYTES || request.body().is_end_stream() {
        return Ok((Form::read(request).await?, None));
    }
    let reserved = account.reserve(Purpose::Request, bytes).await;
    let form = timeout(FORM_TIMEOUT, Form::read(request)).await;
    let form = form
        .map_err(|_| V2Error::new(Code::InvalidForm, "the request body did not arrive in time"))?;
    Ok((form?, Some(reserved)))
}

/// Runs `get` for the node at `path` once there is memory for it and its descendants.
pub(super) async fn respond(
    store: &Store,
    account: &Account,
    path: &Path,
    get: impl Future<Output = Response>,
) -> Response {
    let reader = &store.backend.reader;
    let (from, to) = path.below();
    let size = |range: KeyRange| reader.count(&range) * (reader.average_size(&range) + NODE_BYTES);
    let ranges = [KeyRange::Single(path.key()), KeyRange::new(from, to)];
    let bytes = || ranges.iter().cloned().map(size).sum::<u64>() as usize;
    if bytes() <= COVERED_BYTES {
        return get.await;
    }
    let mut reserved = match reserve(account, || COPIES * bytes()).await {
        Ok(reserved) => reserved,
        Err(error) => return refused(store, &error),
    };
    let mut get = pin!(get);
    let (head, body) =
        poll_fn(|context| in_place(|| get.as_mut().poll(context))).await.into_parts();
    // The body is one buffer, so reading it cannot fail.
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    reserved.shrink(text.len());
    reserved.count_sent(0);
    Response::from_parts(head, Body::from(charged(text, reserved)))
}

/// Waits for the memory of a listing, whose directory may grow meanwhile.
async fn reserve(account: &Account, needed: impl Fn() -> usize) -> Result<Reservation, V2Error> {
    loop {
        let bytes = needed();
        let reserved = account.reserve(Purpose::response(bytes), bytes).await;
        let confirmed = run_blocking(move || reserved.confirm(bytes).then_some(reserved)).await;
        match confirmed.map_err(|error| V2Error::new(Code::RaftInternal, error))? {
            Some(reserved) if reserved.bytes() < bytes => {
                let limit = reserved.bytes() / COPIES;
                drop(reserved);
                let cause = format!(
                    "the directory holds more than the {limit} bytes that this member's memory \
                     allows for a listing: {}; read its keys and subdirectories separately, or {}",
                    account.holders(),
                    how_to_raise()
                );
                return Err(exceeded(Refusal::ResponseSize, cause));
            }
            Some(reserved) if needed() <= bytes + bytes / 8 => return Ok(reserved),
            _ => {}
        }
    }
}
