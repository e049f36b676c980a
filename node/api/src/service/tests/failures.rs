//! Codes and texts of all failures of a call.

use actors_manager::control::Error;
use actors_state::{
    raft::NotLeader,
    store::{self, NotWritten, TransactError, View},
};
use protocol::{
    error_code::ErrorCode,
    wire::{Annotations, CreateExtensionRequest, CreateServiceRequest, ListServicesRequest},
};
use tonic::{Code, Status};

use super::{calls::spec, check, run};
use crate::service::{
    ca::issuance_error,
    status::{control_error, lost_quorum, not_leader, redirect_loop, transaction_error},
};

#[track_caller]
fn check_status(status: &Status, code: Code, text: &str) {
    assert_eq!((status.code(), status.message()), (code, text));
}

#[test]
fn refusals() {
    let text = || "text".to_owned();
    check_status(&control_error(&Error::InvalidArgument(text())), Code::InvalidArgument, "text");
    check_status(&control_error(&Error::NotFound(text())), Code::NotFound, "text");
    check_status(&control_error(&Error::AlreadyExists(text())), Code::AlreadyExists, "text");
    check_status(
        &control_error(&Error::FailedPrecondition(text())),
        Code::FailedPrecondition,
        "text",
    );
    check_status(&control_error(&Error::PermissionDenied(text())), Code::PermissionDenied, "text");
    check_status(&control_error(&Error::Unimplemented(text())), Code::Unimplemented, "text");
    check_status(&control_error(&Error::Internal(text())), Code::Internal, "text");
    check_status(&control_error(&Error::Unknown(text())), Code::Unknown, "text");
    let conflict = Error::Store(store::Error::NameConflict);
    check_status(
        &control_error(&conflict),
        Code::Unknown,
        "name conflicts with an existing object",
    );
}

#[test]
fn writes_that_were_not_committed() {
    let aborted = TransactError::Aborted(Error::NotFound("text".to_owned()));
    check_status(&transaction_error(&aborted), Code::NotFound, "text");
    check_status(
        &transaction_error(&TransactError::NotWritten(NotWritten::NotLeader)),
        Code::Unavailable,
        "raft: failed to process the request: node lost leader status",
    );
    check_status(
        &transaction_error(&TransactError::NotWritten(NotWritten::Busy)),
        Code::Unavailable,
        "too many changes are in flight: nothing was written; try again",
    );
    check_status(
        &transaction_error(&TransactError::NotWritten(NotWritten::DependencyFailed)),
        Code::Unavailable,
        "an earlier transaction that it depends on was not committed: nothing was written; try again",
    );
    check_status(
        &transaction_error(&TransactError::OutcomeUnknown),
        Code::Unknown,
        "the leader changed while this was being written: it may have been written or not; look \
         before you try again",
    );
    check_status(
        &transaction_error(&TransactError::TooLarge { bytes: 9 }),
        Code::Unknown,
        "raft: raft message is too large and can't be sent",
    );
}

#[test]
fn errors_that_clients_act_on_have_a_code() {
    let declined = TransactError::NotWritten(NotWritten::NotLeader);
    for (status, code) in [
        (control_error(&Error::Store(store::Error::OutOfSequence)), Some(ErrorCode::OutOfSequence)),
        (control_error(&Error::Store(store::Error::NameConflict)), None),
        (transaction_error(&TransactError::OutcomeUnknown), Some(ErrorCode::OutcomeUnknown)),
        (transaction_error(&TransactError::NotWritten(NotWritten::Busy)), None),
        (transaction_error(&declined), Some(ErrorCode::NotLeader)),
        (issuance_error(&declined), Some(ErrorCode::NotLeader)),
        (not_leader(NotLeader), Some(ErrorCode::NotLeader)),
        (lost_quorum(), Some(ErrorCode::NotLeader)),
        (redirect_loop(&[]), Some(ErrorCode::NotLeader)),
    ] {
        assert_eq!(ErrorCode::of(&status), code, "{status}");
    }
}

#[test]
fn a_manager_that_does_not_lead_answers_nothing() {
    let text = "raft: no elected cluster leader";
    check_status(&not_leader(NotLeader), Code::Unavailable, text);
    run(&View::default(), async |world| {
        world.leads.set(false);
        let outcome = world.control().list_services(ListServicesRequest::default()).await;
        check(outcome, Code::Unavailable, text);
    });
}

#[test]
fn a_refused_call_has_written_nothing() {
    run(&View::default(), async |world| {
        let mut control = world.control();
        let create = CreateServiceRequest { spec: Some(spec("web")) };
        control.create_service(create.clone()).await.expect("created");
        let before = world.store.view().index();
        check(
            control.create_service(create).await,
            Code::AlreadyExists,
            "name conflicts with an existing object: service web already exists",
        );
        assert_eq!(world.store.view().index(), before);
    });
}

#[test]
fn transaction_larger_than_an_entry_is_refused() {
    run(&View::default(), async |world| {
        let labels = [("large".to_owned(), "x".repeat(store::TRANSACTION_BYTES_MAX))].into();
        let annotations = Annotations { name: "web".to_owned(), labels, ..Default::default() };
        let create =
            CreateExtensionRequest { annotations: Some(annotations), ..Default::default() };
        let outcome = world.control().create_extension(create).await;
        check(outcome, Code::Unknown, "raft: raft message is too large and can't be sent");
        assert_eq!(world.store.view().index(), 0);
    });
}
