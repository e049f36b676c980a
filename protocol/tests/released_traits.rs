//! A server that was written for the traits of 0.2.0 compiles, and refuses the calls that were
//! added later. `EarlierServer` has exactly the methods of that release. They only need to compile,
//! so they return empty responses and are never called.

use std::{
    pin::pin,
    task::{Context, Poll, Waker},
};

use protocol::swarm::{
    ingress_server::Ingress, local_node_server::LocalNode, updates_server::Updates, *,
};
use tonic::{Code, Request, Response, Status, codegen::tokio_stream};

type Answer<T> = Result<Response<T>, Status>;

struct EarlierServer;

#[tonic::async_trait]
impl Ingress for EarlierServer {
    type ListenRoutesStream = tokio_stream::Empty<Result<RouteUpdate, Status>>;

    async fn listen_routes(
        &self,
        _: Request<ListenRoutesRequest>,
    ) -> Answer<Self::ListenRoutesStream> {
        Ok(Response::new(tokio_stream::empty()))
    }
}

#[tonic::async_trait]
impl Updates for EarlierServer {
    async fn pause(&self, _: Request<PauseRequest>) -> Answer<PauseResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn resume(&self, _: Request<ResumeRequest>) -> Answer<ResumeResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn history(&self, _: Request<HistoryRequest>) -> Answer<HistoryResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn rebalance(&self, _: Request<RebalanceRequest>) -> Answer<RebalanceResponse> {
        Ok(Response::new(Default::default()))
    }
}

#[tonic::async_trait]
impl LocalNode for EarlierServer {
    async fn init_cluster(&self, _: Request<InitClusterRequest>) -> Answer<InitClusterResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn join_cluster(&self, _: Request<JoinClusterRequest>) -> Answer<JoinClusterResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn leave_cluster(&self, _: Request<LeaveClusterRequest>) -> Answer<LeaveClusterResponse> {
        Ok(Response::new(Default::default()))
    }

    async fn unlock_manager(
        &self,
        _: Request<UnlockManagerRequest>,
    ) -> Answer<UnlockManagerResponse> {
        Ok(Response::new(Default::default()))
    }
}

fn empty_request<T: Default>() -> Request<T> {
    Request::new(T::default())
}

/// Polls a call once, since this crate has no runtime and a default body does not wait.
#[track_caller]
fn assert_unimplemented<T>(call: impl Future<Output = Answer<T>>) {
    let answer = pin!(call).poll(&mut Context::from_waker(Waker::noop()));

    let Poll::Ready(Err(status)) = answer else { panic!("the call is not refused") };
    assert_eq!(status.code(), Code::Unimplemented);
}

#[test]
fn later_methods_answer_unimplemented() {
    assert_unimplemented(EarlierServer.wake(empty_request()));
    assert_unimplemented(EarlierServer.add_manager_address(empty_request()));
    assert_unimplemented(EarlierServer.promote(empty_request()));
    assert_unimplemented(EarlierServer.start_run(empty_request()));
    assert_unimplemented(EarlierServer.stop_run(empty_request()));
}
