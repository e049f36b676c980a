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

/// Returns the specs that the services would get from `up`, but without ports, routes and schedules.
pub(super) async fn stage(
    client: &mut Client,
    mut stack: Stack,
    options: &DeployOptions,
) -> Result<Vec<ServiceSpec>, Error> {
    for service in &mut stack.services {
        service.reduce_to_run();
    }
    stack.drop_unused_payloads();

    if options.image_resolution() != ImageResolution::Never {
        let pulled = project::PulledServices::load_if_any(client, &stack.name).await?;
        stack.pulled_always.extend(pulled.names);
    }

    let mut report = Report::default();
    let specs = Box::pin(write_inputs(client, stack, options, &mut report)).await;

    report.findings.retain(is_shown);
    if specs.is_err() {
        // No task will start, so no file is replaced.
        report.findings.retain(|finding| finding.code != FindingCode::FolderChanged.name());
    }
    text::findings::print(&report.findings);
    specs
}

fn is_shown(finding: &Finding) -> bool {
    SHOWN_CODES.iter().any(|code| finding.code == code.name())
}

async fn write_inputs(
    client: &mut Client,
    mut stack: Stack,
    options: &DeployOptions,
    report: &mut Report,
) -> Result<Vec<ServiceSpec>, Error> {
    let stored = objects::stored_stack(client, &stack.name).await?;
    objects::check_leader_release(&stored)?;
    client.check_reads_values().await?;
    let running = objects::services(client, &stack.name).await?;

    let preparation =
        project::prepare(client, &mut stack, &running, &stored, options, &mut report.findings);
    let prepared = preparation.await?;

    let request = DeployStackRequest {
        ticket: stored.ticket,
        restrictions: stored.restrictions,
        facts: Some(prepared.facts.clone()),
        accepted: harm::names(&HARMS_OF_DEPLOYED_SERVICES),
        ..Default::default()
    };
    let deployment = Deployment::new(&stack, options, request, &prepared, report);
    deployment.stage(client).await
}
