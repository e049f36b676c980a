//! Checks the requests of deployers against their limits.

use std::{future::ready, time::Duration};

use actors_security::access::logic::deployer;
use actors_state::api::Caller;
use futures_util::{StreamExt, stream};
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use protocol::{operator::OperatorRole, rpc::Rpc};
use tokio::time::timeout;
use tonic::{Status, body::Body};

use super::{
    access::{Access, operator_role},
    first_message::FirstMessage,
    status::control_error,
};

/// How long the first message of a deployer may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns an authorized request as a service gets it.
pub(super) async fn restrict(
    access: &Access,
    rpc: &Rpc,
    request: Request<Body>,
) -> Result<Request<Body>, Status> {
    let is_limited =
        operator_role(request.extensions()).is_some_and(|role| role < OperatorRole::Admin);
    if !is_limited || !deployer::is_checked(rpc) {
        return Ok(request);
    }

    let late = |_| Status::deadline_exceeded("the request was not sent in time");
    timeout(READ_TIMEOUT, check_deployer(access, rpc, request)).await.map_err(late)?
}

async fn check_deployer(
    access: &Access,
    rpc: &Rpc,
    request: Request<Body>,
) -> Result<Request<Body>, Status> {
    let ((head, mut body), mut first) = (request.into_parts(), FirstMessage::default());
    let unreadable =
        || Status::invalid_argument("the request is incomplete, compressed or too large");
    loop {
        let data =
            body.frame().await.ok_or_else(unreadable)??.into_data().map_err(|_| unreadable())?;
        if let Some(message) = first.push(&data).map_err(|_| unreadable())? {
            let Some(Caller::Operator { name, .. }) = head.extensions.get() else {
                return Err(Status::internal("the caller is no operator"));
            };
            deployer::check(name, rpc, message, &(access.view)())
                .map_err(|error| control_error(&error))?;
            break;
        }
    }
    // Services take only the first message of a call that is no stream.
    let read = stream::once(ready(Ok(Frame::data(first.0.freeze()))));
    Ok(Request::from_parts(head, Body::new(StreamBody::new(read.chain(BodyStream::new(body))))))
}
