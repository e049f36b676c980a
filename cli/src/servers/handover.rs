//! The steps that `node replace` and `cluster rebuild` share, with which other nodes take the place of a lost one. Each can be
//! repeated.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use protocol::{
    finding::{Finding, FindingCode},
    swarm::{HandoverPlan, HandoverRequest, LostData, RestoreRequest, ServiceSummary},
    wire::{Node, NodeRole, RemoveNodeRequest},
};
use swarm_client::{
    Client, Error,
    convergence::{ServiceWaits, Stage},
};
use tokio::time::timeout;
use tonic::Code;

use super::{formation, server::Server};
use crate::{
    accept::AcceptedHarms, backup::restore::Restoration, question::Question, signals::Signals, text,
};

/// How long a service may take to run again. Its node may have to pull its image, and a database has to recover.
const START_TIMEOUT: Duration = Duration::from_secs(10 * 60);

/// What a successor gets from a lost node.
pub(super) struct Inheritance {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) role: NodeRole,
}

/// Asks the leader what the cluster lacks without a node. `successor` is the server that gets its role and labels.
pub(super) async fn plan(
    client: &mut Client,
    node_id: &str,
    successor: Option<&Server>,
) -> Result<HandoverPlan, Error> {
    let request = HandoverRequest {
        node_id: node_id.to_owned(),
        successor_hostname: successor.map(Server::hostname).unwrap_or_default().to_owned(),
        ..Default::default()
    };
    let call = async |client: &mut Client| {
        Ok(client.volume_backups().plan_handover(request.clone()).await?.into_inner())
    };

    client.until_answered(call).await.map_err(|error| {
        if error.has_code(Code::Unimplemented) {
            return Error::Failed(
                "the leader is too old for this: run `swarmctl node upgrade`".into(),
            );
        }
        error
    })
}

/// Returns the address at which the server of a lost node answers, unless one of the new `servers` has that address now.
pub(super) fn answering_address<'p>(plan: &'p HandoverPlan, servers: &[Server]) -> Option<&'p str> {
    let address = plan.answering_address.as_str();
    let is_reused = servers.iter().any(|server| server.has_address(address));

    (!address.is_empty() && !is_reused).then_some(address)
}

/// Plans a restore. Returns `None` if no snapshot has any of the wanted data.
pub(super) async fn plan_restore(
    client: &mut Client,
    request: RestoreRequest,
) -> Result<Option<Restoration>, Error> {
    match Box::pin(Restoration::plan(client, request)).await {
        Err(error) if error.has_code(Code::NotFound) => Ok(None),
        planned => planned.map(Some),
    }
}

/// Whether the user lets services go on without the data that no backup has.
pub(super) fn accepts_loss(accepted: &AcceptedHarms) -> bool {
    accepted.codes.iter().any(|code| code == FindingCode::VolumeEmpty.name())
}

/// Returns the harm of going on without some data.
pub(super) fn describe_unsaved(data: &LostData, node: &str) -> Finding {
    let consequence = match &data.services[..] {
        [] => String::new(),
        services => format!(", so {} would go on without it", services.join(" and ")),
    };
    let message = format!("no snapshot has {} of {node}{consequence}", data.label);

    FindingCode::VolumeEmpty.about(&data.name, message).as_harm()
}

/// Asks the user, unless `--yes` has answered.
pub(super) async fn confirm(question: &str, has_agreed: bool) -> Result<(), Error> {
    if has_agreed {
        return Ok(());
    }
    Question { text: question, refusal: "nothing was changed", remedy: "add --yes" }.ask().await
}

/// Gives the node of a server a role and labels. The labels that it has already stay.
pub(super) async fn inherit(
    client: &mut Client,
    server: &Server,
    inheritance: &Inheritance,
) -> Result<(), Error> {
    let node_id = server.node_id.as_deref().expect("it has joined");

    formation::change_node(client, node_id, |spec| {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        for (key, value) in &inheritance.labels {
            labels.entry(key.clone()).or_insert_with(|| value.clone());
        }

        if inheritance.role == NodeRole::Manager {
            spec.set_desired_role(NodeRole::Manager);
        }
    })
    .await?;

    let is_working = async |_: &mut Client, node: &Node| formation::is_working(node);
    formation::await_node(client, server, node_id, is_working).await
}

/// Pins the services elsewhere that are still pinned to a lost node, and lets them go on without the `abandoned` data.
pub(super) async fn move_services(
    client: &mut Client,
    node_id: &str,
    successor: Option<&Server>,
    abandoned: &[LostData],
) -> Result<(), Error> {
    let request = HandoverRequest {
        node_id: node_id.to_owned(),
        successor_id: successor.and_then(|server| server.node_id.clone()).unwrap_or_default(),
        abandoned_names: abandoned.iter().map(|data| data.name.clone()).collect(),
        ..Default::default()
    };
    let call = async |client: &mut Client| {
        Ok(client.volume_backups().hand_over(request.clone()).await?.into_inner())
    };

    let handover = client.until_answered(call).await?;
    text::findings::print_all(&FindingCode::NodeChange.for_each_of(&handover.notices));
    Ok(())
}

/// Removes a node whose server is off, which also ends the wait of its singletons.
pub(super) async fn remove_node(client: &mut Client, node_id: &str) -> Result<(), Error> {
    let request = RemoveNodeRequest { node_id: node_id.to_owned(), force: true };
    let call = async |client: &mut Client| match client.control.remove_node(request.clone()).await {
        Err(status) if status.code() != Code::NotFound => Err(status.into()),
        Ok(_) | Err(_) => Ok(()),
    };

    client.until_answered(call).await
}

/// Returns the services that should have running tasks.
pub(super) async fn active_services(client: &mut Client) -> Result<Vec<ServiceSummary>, Error> {
    let summary = client.until_answered(async |client| client.cluster_summary(&[]).await).await?;

    let mut services = summary.services;
    services.retain(|service| service.desired > 0 && !service.is_job && !service.is_stopped);
    Ok(services)
}

/// Waits until some services run, and names those that have started without their data. Fails with the reason of each that
/// does not run.
pub(super) async fn await_services(
    client: &Client,
    services: &[ServiceSummary],
) -> Result<(), Error> {
    // No restore replaces what such a service has written since.
    let begun_anew = services.iter().filter(|service| !service.data_left_behind.is_empty());
    text::findings::print_all(&Vec::from_iter(begun_anew.map(|service| {
        let finding =
            FindingCode::DataLeftBehind.of_service(&service.name, &service.data_left_behind);
        finding
            .with_remedy("`swarmctl restore --at TIME` goes back to a snapshot of the earlier data")
    })));

    if !services.is_empty() {
        text::report_line("Waiting until the services run");
    }

    // Separate waits let one service fail without ending the wait for the others.
    let waits = services.iter().map(async |service| {
        let mut wait = ServiceWaits::default();
        wait.add(&service.name, &service.id, None, Stage::Running);

        match timeout(START_TIMEOUT, wait.finish(&mut client.clone())).await {
            Ok(outcome) => outcome,
            Err(_) => Err(Error::Failed(wait.status().unwrap_or_default())),
        }
    });

    // A restore has caught the signals for the rest of the process.
    let mut signals = Signals::catch()?;
    tokio::select! {
        biased;
        _ = signals.next_ending() => Err(Error::Failed("the wait was interrupted".to_owned())),
        ends = join_all(waits) => Error::combined(ends.into_iter().filter_map(Result::err).collect()),
    }
}
