//! What the role of an operator changes about a call that it may make: responses without confidential values,
//! and the limits of deployers.

use std::{future::ready, time::Duration};

use actors_security::access::logic::deployer;
use actors_state::api::Caller;
use futures_util::{StreamExt, stream};
use http::Request;
use http_body::Frame;
use http_body_util::{BodyExt, BodyStream, StreamBody};
use protocol::{
    operator::OperatorRole,
    rpc::{self, Rpc},
};
use tokio::time::timeout;
use tonic::{Status, body::Body};

use super::{
    access::{Access, operator_role},
    first_message::FirstMessage,
    status::control_error,
};

/// How long the first message of a deployer may take to arrive.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

const CONTROL: &str = "/docker.swarmkit.v1.Control/";

/// The reads whose responses contain the join tokens.
const WITH_TOKENS: [&str; 2] = ["GetCluster", "ListClusters"];

/// Returns an authorized request as a service gets it.
pub(super) async fn restrict(
    access: &Access,
    rpc: &Rpc,
    mut request: Request<Body>,
) -> Result<Request<Body>, Status> {
    let role = operator_role(request.extensions()).filter(|role| *role < OperatorRole::Admin);
    let Some(role) = role else { return Ok(request) };
    if deployer::is_checked(rpc) {
        let late = |_| Status::deadline_exceeded("the request was not sent in time");
        return timeout(READ_TIMEOUT, check_deployer(access, rpc, request)).await.map_err(late)?;
    }
    if let Some(method) = rpc.path.strip_prefix(CONTROL)
        && (role == OperatorRole::Viewer || WITH_TOKENS.contains(&method))
    {
        let redacted = rpc::find(&format!("/swarm.v1.Viewer/{method}"));
        let redacted =
            redacted.ok_or_else(|| Status::internal("this read has no redacted form"))?;
        *request.uri_mut() = http::Uri::from_static(redacted.path);
    }
    Ok(request)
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
