use futures::stream::poll_fn;
use futures::{Stream, StreamExt};
use http::{HeaderMap, Response};
use prost::Message;
use tonic::metadata::MetadataMap;
use tonic::{Extensions, Request, Status, Streaming};

use super::metadata::forwarded_metadata;
use super::response;
use super::services::{Call, framed};
use super::upstream::send_body;
use etcd_api::errors;
use etcd_api::grpc::Body;
use etcd_base::types::method::Method;
use etcd_proto::etcdserverpb::RangeRequest;
use etcd_proto::v3electionpb::LeaderRequest;

/// Forwards a bidirectional stream until either side ends it.
pub(super) async fn bidirectional(call: Call) -> Result<Response<Body>, Status> {
    let Call { shared, method, headers, mut frames, charge, .. } = call;
    let stream_client = shared.upstream.stream_client()?;
    let messages = poll_fn(move |context| frames.poll_next(context));
    let messages = messages.map(|message| message.map(|message| framed(&message)));
    let body = tonic::body::Body::new(axum::body::Body::from_stream(messages));
    let received = send_body(&stream_client, method, forwarded_metadata(headers), body).await?;
    Ok(response::pass(received, shared.max_response_bytes, Some(stream_client), charge))
}

/// Forwards a server stream (`Observe`, `RangeStream`) and strips the namespace from each message.
/// `message` already has the namespace prefix.
pub(super) async fn translated(
    call: Call,
    message: bytes::Bytes,
) -> Result<Response<Body>, Status> {
    let Call { shared, method, headers, account, charge, .. } = call;
    let stream_client = shared.upstream.stream_client()?;
    let undecodable = |error| errors::undecodable(&error);
    let received = if method == Method::Observe {
        let request = LeaderRequest::decode(message).map_err(undecodable)?;
        encoded(stream_client.election().observe(with(headers, request)).await?.into_inner())
            .boxed()
    } else {
        let metadata = forwarded_metadata(headers.clone());
        shared.acknowledged.prepare_stream(&stream_client, &metadata, &message).await?;
        let request = RangeRequest::decode(message).map_err(undecodable)?;
        encoded(stream_client.kv().range_stream(with(headers, request)).await?.into_inner()).boxed()
    };
    let received = received.map(move |message| {
        message.and_then(|message| Ok(framed(&shared.namespace.strip_response(method, message)?)))
    });
    Ok(response::stream(received, account, (stream_client, charge)))
}

fn with<M>(headers: HeaderMap, message: M) -> Request<M> {
    Request::from_parts(
        MetadataMap::from_headers(forwarded_metadata(headers)),
        Extensions::new(),
        message,
    )
}

fn encoded<M: Message + 'static>(
    messages: Streaming<M>,
) -> impl Stream<Item = Result<bytes::Bytes, Status>> {
    messages.map(|message| message.map(|message| message.encode_to_vec().into()))
}
