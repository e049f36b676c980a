//! Calls of a generated client to a generated server, without a network between them.

use futures_util::FutureExt;
use tonic::{Code, Request, Response, Status, client::Grpc, codegen::http::uri::PathAndQuery};

use super::call_path;
use crate::wire::{
    HealthCheckRequest, HealthCheckResponse,
    health_client::HealthClient,
    health_server::{Health, HealthServer},
};

const PATH: &str = "/docker.swarmkit.v1.Health/Check";

/// Answers with the length of the service's name and with the metadata of the request. It refuses an empty name.
struct Mirror;

#[tonic::async_trait]
impl Health for Mirror {
    async fn check(
        &self,
        request: Request<HealthCheckRequest>,
    ) -> Result<Response<HealthCheckResponse>, Status> {
        let (metadata, _, HealthCheckRequest { service }) = request.into_parts();
        if service.is_empty() {
            return Err(Status::not_found("no name"));
        }

        let mut response = Response::new(HealthCheckResponse { status: service.len() as i32 });
        *response.metadata_mut() = metadata;
        Ok(response)
    }
}

/// Has the field of a `HealthCheckRequest`, with a type that does not fit.
#[derive(Clone, PartialEq, prost::Message)]
struct Number {
    #[prost(int32, tag = "1")]
    value: i32,
}

fn question(service: &str) -> HealthCheckRequest {
    HealthCheckRequest { service: service.to_owned() }
}

fn finish<T>(call: impl Future<Output = T>) -> T {
    call.now_or_never().expect("nothing waits")
}

fn call_mirror<Answer: prost::Message + Default>(
    request: impl prost::Message,
) -> Result<Answer, Status> {
    let mut client = Grpc::new(HealthServer::new(Mirror));
    finish(call_path(&mut client, PathAndQuery::from_static(PATH), request))
}

#[test]
fn messages_and_metadata_arrive_in_both_directions() {
    let mut request = Request::new(question("raft"));
    request.metadata_mut().insert("sender", "test".parse().unwrap());

    let response = finish(HealthClient::new(HealthServer::new(Mirror)).check(request)).unwrap();

    assert_eq!(response.metadata().get("sender").unwrap(), "test");
    assert_eq!(response.into_inner().status, 4);
}

#[test]
fn error_of_the_method_reaches_the_caller() {
    let mut client = HealthClient::new(HealthServer::new(Mirror));

    let status = finish(client.check(question(""))).unwrap_err();

    assert_eq!((status.code(), status.message()), (Code::NotFound, "no name"));
}

#[test]
fn size_limits_of_a_server_apply() {
    let strict_servers = [
        HealthServer::new(Mirror).max_decoding_message_size(1),
        HealthServer::new(Mirror).max_encoding_message_size(1),
    ];

    for server in strict_servers {
        let status = finish(HealthClient::new(server).check(question("raft"))).unwrap_err();
        assert_eq!(status.code(), Code::OutOfRange);
    }
}

#[test]
fn call_by_path_accepts_another_type_with_the_same_encoding() {
    assert_eq!(call_mirror::<Number>(question("raft")).unwrap(), Number { value: 4 });
}

#[test]
fn message_that_cannot_be_decoded_is_an_internal_error() {
    let bad_request = call_mirror::<HealthCheckResponse>(Number { value: 1 }).unwrap_err();
    let bad_response = call_mirror::<HealthCheckRequest>(question("raft")).unwrap_err();

    for status in [bad_request, bad_response] {
        assert_eq!(status.code(), Code::Internal);
        assert!(status.message().contains("HealthCheckRequest.service"), "{status}");
    }
}
