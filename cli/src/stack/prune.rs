//! `--prune-secrets`: the leader prunes when a rollout completes. This covers a command that ends before that, and a
//! deployment that needs no rollout.

use protocol::{
    finding::{Finding, FindingCode},
    swarm::{GetStackRequest, ListUnusedRequest, ListUnusedResponse},
};
use swarm_client::{Client, Error, payload::PayloadKind};
use tonic::Code;

/// A secret or config that no revision or service history names.
pub(super) struct UnusedPayload {
    pub(super) kind: PayloadKind,
    pub(super) name: String,
    id: String,
}

/// Removes what is still unused. Returns it together with what the leader has removed.
pub(super) async fn payloads(
    client: &mut Client,
    stack: &str,
    findings: &mut Vec<Finding>,
) -> Result<Vec<UnusedPayload>, Error> {
    let request = ListUnusedRequest { name: stack.to_owned() };
    let unused = client.stacks.list_unused(request).await?.into_inner();

    let mut removed = Vec::new();
    for payload in listed(unused) {
        match client.remove_payload(payload.kind, &payload.id).await {
            Ok(()) => removed.push(payload),
            // The leader was faster.
            Err(error) if error.has_code(Code::NotFound) => {}
            // The deployment has succeeded, and the old versions of admins are theirs to remove.
            Err(error) if error.has_code(Code::PermissionDenied) => {
                let message = format!("{} stays: {error}", payload.name);
                findings.push(FindingCode::NotPermitted.about(&payload.name, message));
            }
            Err(error) => return Err(error),
        }
    }

    let request = GetStackRequest { name: stack.to_owned(), ..Default::default() };
    let stored = client.stacks.get(request).await?.into_inner().stack.unwrap_or_default();
    removed.extend(listed(stored.pruned.unwrap_or_default()));
    Ok(removed)
}

fn listed(unused: ListUnusedResponse) -> impl Iterator<Item = UnusedPayload> {
    let of_kind = |kind| move |(id, name)| UnusedPayload { kind, name, id };

    let secrets = unused.secrets.into_iter().map(of_kind(PayloadKind::Secret));
    secrets.chain(unused.configs.into_iter().map(of_kind(PayloadKind::Config)))
}
