//! `Load.Progress`: tells a backup agent how far the cluster is, without an audit line for each
//! question.

use std::future::poll_fn;
use std::sync::Arc;

use bytes::Bytes;
use futures::stream;
use prost::Message;
use tokio::task::spawn_blocking;
use tonic::Status;

use super::kv::wait_until_current;
use crate::grpc::audit::{AuditedCall, Auditor};
use crate::grpc::call::{Call, Reply};
use crate::grpc::framing::frame::Frames;
use crate::grpc::identity::LongLivedCaller;
use crate::grpc::{CallBody, Shared};
use crate::{Backend, errors, header};
use etcd_base::types::method::Method;
use etcd_proto::load::{ProgressRequest, ProgressResponse};
use etcd_state::Demand;

pub(crate) fn progress(call: Call) -> Reply {
    let Call { frames, context } = call;
    let requests = Requests {
        shared: Arc::clone(&context.shared),
        caller: LongLivedCaller::new(context.credentials.clone()),
        opening: context.meter.auditor.as_deref().and_then(Auditor::stream_request),
        frames,
    };
    let responses = stream::unfold(requests, |mut requests| async move {
        let message = poll_fn(|context| requests.frames.poll_next(context)).await?;
        Some((requests.respond(message).await, requests))
    });
    Box::pin(std::future::ready(context.stream(Box::pin(responses))))
}

struct Requests {
    shared: Arc<Shared>,
    caller: LongLivedCaller,
    /// The stream's entry in the audit log, until the first request is admitted.
    opening: Option<AuditedCall>,
    frames: Frames<CallBody>,
}

impl Requests {
    async fn respond(
        &mut self,
        message: Result<Bytes, Status>,
    ) -> Result<ProgressResponse, Status> {
        let message = message?;
        self.shared.metrics.received(Method::Progress, message.len());
        let backend = &self.shared.backend;
        let admitted = self.caller.admit(backend, Demand::Administer).await.map(drop);
        if let Some(mut call) = self.opening.take() {
            call.open(admitted.as_ref().err()).await?;
        }
        admitted?;
        let request =
            ProgressRequest::decode(message).map_err(|error| errors::undecodable(&error))?;
        wait_until_current(backend, false).await?;
        // The index is read first, so that the revision includes every entry up to it.
        let applied_index = backend.reader.applied_index();
        let header = header::at(backend, backend.reader.revision());
        let attachments =
            if request.wants_attachments { Some(gather(Arc::clone(backend)).await?) } else { None };
        Ok(ProgressResponse { header, applied_index, attachments })
    }
}

async fn gather(backend: Arc<Backend>) -> Result<String, Status> {
    let gathered = spawn_blocking(move || backend.attachments.gather(&backend.registry)).await;
    let gathered = gathered.map_err(|error| errors::internal(&error))?;
    Ok(gathered.map_err(|error| errors::internal(&error))?.to_json())
}
