//! The gRPC codes and texts of failed calls.

use actors_manager::control::Error;
use actors_security::access::logic::{AccessDenied, CertificateRejected};
use actors_state::{
    raft::{MembershipError, NotLeader},
    store::{self, NotWritten, TransactError},
};
use protocol::{error_code::ErrorCode, id::NodeId};
use tonic::{Code, Status};

/// SwarmKit's text for a read without a leader.
const NO_LEADER: &str = "raft: no elected cluster leader";

/// SwarmKit's text for a write without a leader.
const LOST_LEADERSHIP: &str = "raft: failed to process the request: node lost leader status";

/// SwarmKit's text for both after a manager has waited for a leader to forward the call to.
const LOST_QUORUM: &str = "The swarm does not have a leader. It's possible that too few managers \
                           are online. Make sure more than half of the managers are online.";

/// SwarmKit's text for a forwarded call that reaches a manager that does not lead.
const PASSED_ON_TWICE: &str = "more than one redirect to leader from";

/// How the leader's refusals begin: those of any caller, and those of a manager that forwards a call.
const DENIED: &str = "Permission denied: ";
const UNFIT_FORWARDER: &str = "Permission denied: unauthorized forwarder role: ";

/// SwarmKit's text for a certificate request to a manager that does not lead.
const SIGNER_STOPPED: &str = "CA signer is stopped";

const TOO_LARGE: &str = "raft: raft message is too large and can't be sent";

/// The status of a refused call.
pub(super) fn control_error(error: &Error) -> Status {
    let code = match error {
        Error::InvalidArgument(_) => Code::InvalidArgument,
        Error::NotFound(_) => Code::NotFound,
        Error::AlreadyExists(_) => Code::AlreadyExists,
        Error::FailedPrecondition(_) => Code::FailedPrecondition,
        Error::PermissionDenied(_) => Code::PermissionDenied,
        Error::Unimplemented(_) => Code::Unimplemented,
        Error::Internal(_) => Code::Internal,
        Error::Unknown(_) | Error::Store(_) => Code::Unknown,
    };
    let status = Status::new(code, error.to_string());
    let is_outdated = *error == Error::Store(store::Error::OutOfSequence);
    if is_outdated { ErrorCode::OutOfSequence.add_to(status) } else { status }
}

/// The status of a denied call. `forwarder` is the manager that forwards it.
pub(super) fn access_denied(denied: &AccessDenied, forwarder: Option<&NodeId>) -> Status {
    let status = Status::permission_denied(denied.to_string());
    let is_rejected = forwarder.is_some_and(|forwarder| rejects(denied, forwarder));
    if is_rejected { ErrorCode::ForwarderRejected.add_to(status) } else { status }
}

/// Whether a call is denied because of the manager that forwards it, not because of its caller.
fn rejects(denied: &AccessDenied, forwarder: &NodeId) -> bool {
    use CertificateRejected::{Demoted, Removed, Unknown};
    let is_named = matches!(
        denied,
        AccessDenied::Peer(Removed(id) | Unknown(id) | Demoted(id))
            | AccessDenied::Expired(id)
            | AccessDenied::Early(id)
            | AccessDenied::Ended { node_id: id, .. }
            if id == forwarder
    );
    is_named || matches!(denied, AccessDenied::Forwarder(_))
}

/// The status of a failed write.
///
/// Many clients automatically retry calls that are `Unavailable`, so only writes that were
/// definitely not committed have this code.
pub(super) fn transaction_error(error: &TransactError<Error>) -> Status {
    match error {
        TransactError::Aborted(error) => control_error(error),
        TransactError::NotWritten(NotWritten::NotLeader) => {
            ErrorCode::NotLeader.add_to(Status::unavailable(LOST_LEADERSHIP))
        }
        TransactError::NotWritten(reason @ (NotWritten::Busy | NotWritten::DependencyFailed)) => {
            Status::unavailable(format!("{reason}: nothing was written; try again"))
        }
        TransactError::OutcomeUnknown => ErrorCode::OutcomeUnknown.add_to(Status::unknown(
            "the leader changed while this was being written: it may have been written or not; \
             look before you try again",
        )),
        TransactError::TooLarge { .. } => Status::unknown(TOO_LARGE),
    }
}

/// The status of a read on a manager that does not lead.
pub(super) fn not_leader(_: NotLeader) -> Status {
    ErrorCode::NotLeader.add_to(Status::unavailable(NO_LEADER))
}

/// The status of a certificate request to a manager that does not lead.
pub(super) fn signer_stopped() -> Status {
    ErrorCode::NotLeader.add_to(Status::aborted(SIGNER_STOPPED))
}

/// The status of a membership change that failed or may have failed.
pub(super) fn membership_error(error: MembershipError) -> Status {
    let code = match error {
        MembershipError::NotLeader => Code::FailedPrecondition,
        MembershipError::Refused | MembershipError::Busy | MembershipError::TransferFailed => {
            Code::Unavailable
        }
        MembershipError::UnknownMember => Code::NotFound,
        MembershipError::QuorumLoss => Code::FailedPrecondition,
        MembershipError::OutcomeUnknown => Code::Unknown,
    };
    Status::new(code, error.to_string())
}

/// The status of a leader-only call that has waited for a leader in vain.
pub(super) fn lost_quorum() -> Status {
    ErrorCode::NotLeader.add_to(Status::unavailable(LOST_QUORUM))
}

/// The status of a call that could not be forwarded to the leader.
pub(super) fn leader_unreachable(reason: &str) -> Status {
    let text = format!("leader unreachable ({reason}): request not executed, try again");
    Status::unavailable(text)
}

/// The status of a call whose leader was lost before it answered. Clients must not automatically
/// retry a call that may have written something.
pub(super) fn leader_lost(may_have_written: bool) -> Status {
    if may_have_written {
        return transaction_error(&TransactError::OutcomeUnknown);
    }
    Status::unavailable("the leader was lost or has changed; try again")
}

/// The status of a stream on a manager that stops.
pub(super) fn stopping() -> Status {
    Status::unavailable("the manager is stopping")
}

/// The status of a stream whose connection to the leader uses a replaced certificate.
pub(super) fn certificate_replaced() -> Status {
    Status::unavailable("manager certificate replaced, reconnect")
}

/// The status of a call that exceeds the memory for buffered messages.
pub(super) fn buffer_full() -> Status {
    let text = "too many requests waiting for the leader: request not executed, try again";
    Status::unavailable(text)
}

/// The status of a forwarded call that reaches a manager that does not lead.
pub(super) fn redirect_loop(redirects: &[String]) -> Status {
    let from = redirects.join(" ");
    let status = Status::resource_exhausted(format!("{PASSED_ON_TWICE}: [{from}]"));
    ErrorCode::NotLeader.add_to(status)
}

/// Whether a supposed leader answers that it does not lead, which means that it has not executed the call.
///
/// SwarmKit's managers may also send these texts after they have executed something, but not with
/// these gRPC codes.
pub(super) fn is_not_leader(status: &Status) -> bool {
    if let Some(code) = ErrorCode::of(status) {
        return code == ErrorCode::NotLeader;
    }
    let (code, text) = (status.code(), status.message());
    let declines = [
        (Code::Unavailable, LOST_LEADERSHIP),
        (Code::Unavailable, NO_LEADER),
        (Code::Unavailable, LOST_QUORUM),
        (Code::Aborted, SIGNER_STOPPED),
    ];
    declines.contains(&(code, text))
        || code == Code::ResourceExhausted && text.starts_with(PASSED_ON_TWICE)
}

/// The status of a call that was declined until its deadline. Managers that take each other for the
/// leader are not the caller's fault, and nothing was executed.
pub(super) fn no_leader_found(status: Status) -> Status {
    if status.code() == Code::ResourceExhausted { lost_quorum() } else { status }
}

/// Whether the leader rejects the forwarding manager `own`, not the original caller. For calls
/// through the control socket that manager is the caller.
pub(super) fn is_forwarder_rejected(status: &Status, is_own: bool, own: Option<&NodeId>) -> bool {
    if let Some(code) = ErrorCode::of(status) {
        return code == ErrorCode::ForwarderRejected;
    }
    let text = status.message();
    let names_own = own.is_some_and(|own| text.contains(own.as_str()));
    let is_unfit = is_own || names_own || text.starts_with(UNFIT_FORWARDER);
    status.code() == Code::PermissionDenied && text.starts_with(DENIED) && is_unfit
}

/// The status of a call that this node could not forward because it is no longer a manager, which
/// it will soon notice itself. The caller is not at fault, and other managers may answer it.
pub(super) fn forwarder_rejected(reason: &str) -> Status {
    let text = format!(
        "this node is no longer a manager ({reason}): request not executed, use another manager"
    );
    Status::unavailable(text)
}

/// The status of a list that is too large for one response.
pub(super) fn list_too_large(count: usize, kind: &str, by: &str) -> Status {
    Status::resource_exhausted(format!("response too large: {count} {kind}, filter by {by}"))
}
