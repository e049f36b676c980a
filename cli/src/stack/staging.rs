//! Brings the images, files and networks of some services into the cluster without deploying the services. The leader
//! checks them as for `up`, so their data obeys the record of the project.

use compose::Stack;
use protocol::{
    finding::{Finding, FindingCode},
    harm,
    swarm::DeployStackRequest,
    wire::ServiceSpec,
};
use swarm_client::{Client, Error};

use super::{
    deployment::Deployment, images::ImageResolution, objects, options::DeployOptions, project,
    report::Report,
};
use crate::text;

/// The findings that hold although no service changes.
const SHOWN_CODES: [FindingCode; 13] = [
    FindingCode::DataAtRisk,
    FindingCode::DataLeftBehind,
    FindingCode::FileReadOnly,
    FindingCode::FileUnreadable,
    FindingCode::FilesKept,
    FindingCode::FolderChanged,
    FindingCode::FolderUnsent,
    FindingCode::ImageOfDeployer,
    FindingCode::ImageUnresolved,
    FindingCode::ImageUnused,
    FindingCode::MountElsewhere,
    FindingCode::ProjectNamesake,
    FindingCode::VolumeEmpty,
];

/// The harms that arise only when a service is deployed with its spec.
const HARMS_OF_DEPLOYED_SERVICES: [FindingCode; 2] =
    [FindingCode::SecondWriter, FindingCode::VariableUnset];

/// Services whose inputs are in the cluster.
pub(super) struct StagedServices {
    /// The specs that `up` would give them, but without ports, routes and schedules.
    pub(super) specs: Vec<ServiceSpec>,
    /// The changes of sent folders. They are not printed yet, because only the start of a task makes them.
    pub(super) file_changes: Vec<Finding>,
}

/// Checks some services, and writes their inputs.
pub(super) async fn stage(
    client: &mut Client,
    stack: Stack,
    options: &DeployOptions,
) -> Result<StagedServices, Error> {
    let mut report = Report::default();
    let specs = Box::pin(check_and_upload(client, stack, options, &mut report)).await;

    let file_changes = print_all_but_file_changes(report);
    Ok(StagedServices { specs: specs?, file_changes })
}

/// Fails if [`stage`] would refuse the services. It writes nothing, and prints findings only with a refusal.
pub(super) async fn rehearse(
    client: &mut Client,
    stack: Stack,
    mut options: DeployOptions,
) -> Result<(), Error> {
    options.manner.dry_run = true;

    let mut report = Report::default();
    let outcome = Box::pin(check_and_upload(client, stack, &options, &mut report)).await;
    if outcome.is_err() {
        print_all_but_file_changes(report);
    }
    outcome.map(drop)
}

/// Returns the findings about changed files.
fn print_all_but_file_changes(report: Report) -> Vec<Finding> {
    let shown = report.findings.into_iter().filter(is_shown);
    let (file_changes, others): (Vec<_>, Vec<_>) =
        shown.partition(|finding| finding.code == FindingCode::FolderChanged.name());

    text::findings::print(&others);
    file_changes
}

fn is_shown(finding: &Finding) -> bool {
    SHOWN_CODES.iter().any(|code| finding.code == code.name())
}

/// Has the leader check the services of `stack` as for `up`, and puts what their containers need into the cluster:
/// images, folders, networks, secrets and configs. It creates and changes no service, and a dry run only checks.
///
/// Returns the specs of the services without their ports, routes and schedules, which stay with the deployed
/// services. Warnings are added to `report`, also if a check fails.
async fn check_and_upload(
    client: &mut Client,
    mut stack: Stack,
    options: &DeployOptions,
    report: &mut Report,
) -> Result<Vec<ServiceSpec>, Error> {
    for service in &mut stack.services {
        service.reduce_to_run();
    }
    stack.drop_unused_payloads();

    // For a service whose image the user has pulled, look the tag up again, as with `pull_policy: always`.
    if options.image_resolution() != ImageResolution::Never {
        let pulled = project::PulledServices::load_if_any(client, &stack.name).await?;
        stack.pulled_always.extend(pulled.names);
    }

    // Read what is deployed. Fail if the leader is of an earlier release, or hides the values in specs from this user.
    let stored = objects::stored_stack(client, &stack.name).await?;
    objects::check_leader_release(&stored)?;
    client.check_reads_values().await?;
    let running = objects::services(client, &stack.name).await?;

    let preparation =
        project::prepare(client, &mut stack, &running, &stored, options, &mut report.findings);
    let prepared = preparation.await?;

    let written = project::writes_to_record(&stack, &stored, options);
    let request = DeployStackRequest {
        ticket: stored.ticket,
        restrictions: stored.restrictions,
        facts: Some(prepared.facts.clone()),
        // No service is deployed here, so a risk that arises only from deploying one is no reason to refuse.
        accepted: harm::names(&HARMS_OF_DEPLOYED_SERVICES),
        ..Default::default()
    };
    let deployment = Deployment::new(&stack, options, request, &prepared, report);
    deployment.stage(client, &stored.places, written).await
}
