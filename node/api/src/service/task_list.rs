//! Answers `Control.ListTasks` from the stored tasks. The generated service would first copy each
//! task with its spec, which takes many times the memory of the response.

use std::convert::Infallible;

use actors_manager::control::list;
use bytes::Bytes;
use protocol::wire::ListTasksRequest;
use tonic::{Request, Response, Status, server::Grpc, service::Routes};
use tonic_prost::ProstCodec;
use tower::service_fn;

use super::{
    ANSWER_BYTES_MAX, REQUEST_BYTES_MAX,
    control::Control,
    listing::{FIELD_BYTES_MAX, TASK_FILTERS},
    status::list_too_large,
};

/// On the wire, this is a `ListTasksResponse`.
#[derive(prost::Message)]
struct EncodedTasks {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    tasks: Vec<Bytes>,
}

/// Returns a router that answers only `ListTasks`. Its exact path takes precedence over the
/// wildcard route of the generated `Control` service, which is added later.
pub(super) fn routes(control: Control) -> Routes {
    let method = service_fn(move |request: http::Request<_>| {
        let control = control.clone();
        async move {
            let mut grpc =
                Grpc::new(ProstCodec::default()).max_decoding_message_size(REQUEST_BYTES_MAX);
            let handler = service_fn(move |request| answer(control.clone(), request));
            Ok::<_, Infallible>(grpc.unary(handler, request).await)
        }
    });

    Routes::default()
        .into_axum_router()
        .route_service("/docker.swarmkit.v1.Control/ListTasks", method)
        .into()
}

/// Encodes the selected tasks one by one, and stops as soon as they exceed the size of a response.
async fn answer(
    control: Control,
    request: Request<ListTasksRequest>,
) -> Result<Response<EncodedTasks>, Status> {
    let view = control.seen_by(&request).read().await?;
    let found = list::tasks(&view, request.get_ref());

    let mut tasks = Vec::new();
    let mut response_bytes = 0;
    let mut buffer = Vec::new();
    for task in &found {
        buffer.clear();
        task.encode(&mut buffer);

        // In the response, a field tag and a length precede each task.
        response_bytes += buffer.len() + FIELD_BYTES_MAX;
        if response_bytes > ANSWER_BYTES_MAX {
            return Err(list_too_large(found.len(), "tasks", TASK_FILTERS));
        }
        tasks.push(Bytes::copy_from_slice(&buffer));
    }

    Ok(Response::new(EncodedTasks { tasks }))
}
