//! Scales, restarts and rolls back services, restores their earlier versions, and pauses, resumes and promotes
//! their updates. Each action first shows its effect, and needs a confirmation.

use maud::{Html, html};
use protocol::{
    finding::Finding,
    harm,
    swarm::{
        EarlierSpec, HistoryRequest, PauseRequest, PlanRequest, PlannedTask, ResumeRequest,
        planned_task::Action,
    },
    wire::{
        Service, ServiceSpec, UpdateServiceRequest, update_service_request::Rollback,
        update_status::UpdateState,
    },
};
use swarm_client::{
    Client, Error,
    object::{
        mode::{is_job, scale_spec},
        service::name,
    },
    plans::{Occasion, force_new_tasks},
};

use super::{confirmation, harm_codes, unknown_action, warnings_among};
use crate::{
    visit::{Content, Query, Visit},
    widgets::{ROWS_MAX, change_table, counted, more, node_link, path, short, spec_changes, table},
};

enum ServiceAction {
    Pause,
    Resume,
    Promote,
    Update(Box<ServiceSpec>, Rollback),
}

/// Returns the verb for the title of the confirmation page, and the action that the URL asks for. Scaling,
/// restarting and restoring are all updates of the spec; a restart changes only the counter `force_update`, which
/// makes managers replace every task.
async fn requested(
    visit: &Visit,
    service: &Service,
) -> Result<(&'static str, ServiceAction), Error> {
    let mut spec = Box::new(service.spec.clone().unwrap_or_default());

    Ok(match (&*visit.action, visit.query.replicas) {
        ("pause", _) => ("Pause the update of", ServiceAction::Pause),
        ("promote", _) => ("Promote the canaries of", ServiceAction::Promote),
        ("resume", _) => ("Resume the update of", ServiceAction::Resume),
        ("scale", Some(replicas)) => {
            scale_spec(&mut spec, replicas).map_err(Error::usage)?;
            ("Scale", ServiceAction::Update(spec, Rollback::None))
        }
        ("restart", _) => {
            let deployed = spec.clone();
            force_new_tasks(&mut spec, &deployed);
            ("Restart", ServiceAction::Update(spec, Rollback::None))
        }
        ("restore", _) => {
            let spec = earlier_spec(visit, service).await?;
            ("Restore an earlier version of", ServiceAction::Update(spec.into(), Rollback::None))
        }
        ("rollback", _) if visit.query.to.is_some() => {
            let mut earlier = earlier_spec(visit, service).await?;
            // Another counter would replace the tasks even if only the number of replicas returns.
            earlier.task.get_or_insert_default().force_update =
                spec.task.unwrap_or_default().force_update;
            ("Roll back", ServiceAction::Update(earlier.into(), Rollback::None))
        }
        ("rollback", _) => {
            let previous = service
                .previous_spec
                .clone()
                .ok_or_else(|| Error::usage("The service has no previous spec."))?;
            ("Roll back", ServiceAction::Update(previous.into(), Rollback::Previous))
        }
        _ => return Err(unknown_action()),
    })
}

/// Returns the version to roll back to after a restart, which has made the present version the previous one too. A restart
/// that is still in progress is taken back itself.
async fn version_before_restart(visit: &Visit, service: &Service) -> Result<Option<u64>, Error> {
    let Some((present, previous)) = service.spec.as_ref().zip(service.previous_spec.as_ref())
    else {
        return Ok(None);
    };
    let state = service.update_status.as_ref().map(|status| status.state());
    if !is_same_version(previous, present) || state == Some(UpdateState::Updating) {
        return Ok(None);
    }

    let is_other =
        |old: &EarlierSpec| old.spec.as_ref().is_some_and(|old| !is_same_version(old, present));
    Ok(history(visit, service).await?.into_iter().find(is_other).map(|old| old.version))
}

/// Whether two specs differ at most by restarts.
fn is_same_version(one: &ServiceSpec, other: &ServiceSpec) -> bool {
    let without_restarts = |spec: &ServiceSpec| {
        let mut spec = spec.clone();
        spec.task.get_or_insert_default().force_update = 0;
        spec
    };

    without_restarts(one) == without_restarts(other)
}

/// Returns the earlier specs of a service, the newest first.
async fn history(visit: &Visit, service: &Service) -> Result<Vec<EarlierSpec>, Error> {
    let request = HistoryRequest { service_id: service.id.clone() };
    Ok(visit.client()?.updates.history(request).await?.into_inner().specs)
}

/// Whether the action returns to an earlier version.
fn is_return(visit: &Visit) -> bool {
    matches!(&*visit.action, "restore" | "rollback")
}

/// Returns the spec from the history of a service whose version the URL names with `?to=`.
async fn earlier_spec(visit: &Visit, service: &Service) -> Result<ServiceSpec, Error> {
    let history = history(visit, service).await?;

    history
        .into_iter()
        .find(|earlier| Some(earlier.version) == visit.query.to)
        .and_then(|earlier| earlier.spec)
        .ok_or_else(|| Error::usage("The service no longer keeps this version."))
}

/// Shows what an action would do to a service, and asks for a confirmation.
pub(crate) async fn plan(mut visit: Visit) -> Result<Content, Error> {
    let service = visit.client()?.service(&visit.name).await?;
    // The confirmation then names this version, and so applies what the page shows.
    if visit.action == "rollback" {
        visit.query.to = version_before_restart(&visit, &service).await?;
    }
    let (verb, action) = requested(&visit, &service).await?;

    let outdated = || visit.service().map(|summary| counted(summary.outdated, "task"));
    let mut findings = Vec::new();
    let plan = match action {
        ServiceAction::Pause => html! {
            p { (outdated()?) " will keep the old spec. Replacements that have begun continue." }
        },
        ServiceAction::Promote => html! { p { "All tasks with the old spec will be replaced." } },
        ServiceAction::Resume => {
            html! { p { (outdated()?) " with the old spec will be replaced." } }
        }
        ServiceAction::Update(spec, rollback) => {
            plan_update(&visit, &service, *spec, rollback, &mut findings).await?
        }
    };

    let title = format!("{verb} {}", name(&service));
    let service_page = path("services", name(&service));
    let target = confirmation_target(&visit, &service, &findings);
    Ok(confirmation(title, plan, &target, &service_page))
}

/// Returns the URL that applies the action, such as `/services/ID/scale?replicas=3&version=7`. The URL has the
/// present version of the spec, so that [`apply`] notices changes since the dry run. It accepts the
/// harms among the `findings` that the page shows.
fn confirmation_target(visit: &Visit, service: &Service, findings: &[Finding]) -> String {
    let version = Some(service.spec_version.unwrap_or_default().index);
    let query =
        Query { version, accept: harm_codes(findings), confirmation: None, ..visit.query.clone() };
    let query = serde_urlencoded::to_string(query).expect("all values are plain");

    format!("{}/{}?{query}", path("services", &service.id), visit.action)
}

/// Shows the changes of the spec, and what the leader would do to the tasks. Adds what it shows to `findings`.
async fn plan_update(
    visit: &Visit,
    service: &Service,
    spec: ServiceSpec,
    rollback: Rollback,
    findings: &mut Vec<Finding>,
) -> Result<Html, Error> {
    let before = service.spec.clone().unwrap_or_default();
    let occasion = if is_return(visit) { Occasion::Rollback } else { Occasion::Deployment };
    findings.extend(visit.client()?.plan_spec_change(&before, &spec, occasion).await);

    let changes = spec_changes(&before, &spec);
    let settings = if rollback == Rollback::Previous { spec.rollback } else { spec.update };

    let service_version = service.meta.and_then(|meta| meta.version);
    let request = PlanRequest { spec: Some(spec), service_id: service.id.clone(), service_version };
    let mut plan = visit.client()?.advisor.plan(request).await?.into_inner();
    findings.append(&mut plan.findings);

    // An update restarts an ordinary job, but not a scheduled or one-off job, which has `runs`.
    let runs_job_again = is_job(service) && service.runs().is_none() && !changes.is_empty();
    let replaces_tasks = plan.tasks.iter().any(|task| task.action() == Action::Replace);
    Ok(html! {
        (change_table(&changes))
        p {
            (counted(plan.kept, "task")) " will not change. "
            @if runs_job_again {
                strong { "All tasks of the job run again." }
            } @else if replaces_tasks {
                @match settings.map_or(1, |settings| settings.parallelism) {
                    0 => strong { "All others are replaced at once." },
                    count => { "The others are replaced " (count) " at a time." }
                }
            }
        }
        @for note in &plan.notes { p { "Note: " (note) } }
        @if !plan.tasks.is_empty() { (planned_tasks(visit, &plan.tasks)) }
        (more(plan.tasks.len().saturating_add(plan.left_out as usize), ROWS_MAX))
        (warnings_among(findings))
    })
}

/// Lists the tasks that an update would change. A task with an `instance_node_id` is global, and has no slot.
fn planned_tasks(visit: &Visit, tasks: &[PlannedTask]) -> Html {
    let rows = html! {
        @for task in tasks.iter().take(ROWS_MAX) {
            tr {
                td { @if task.instance_node_id.is_empty() { (task.slot) } @else { "–" } }
                td { (task.action().as_str_name().to_lowercase()) }
                td { (node_link(&task.node_id, visit.cluster.node_name(&task.node_id))) }
                td.text { (short(&task.reason)) }
            }
        }
    };
    table(&["Slot", "Action", "Node", "Reason"], rows)
}

/// Carries out a confirmed action, unless the spec has changed since the dry run. Returns the page
/// to show next.
pub(crate) async fn apply(visit: Visit) -> Result<String, Error> {
    let mut client = visit.client()?;
    let service = client.service(&visit.name).await?;
    if visit.query.version != Some(service.spec_version.unwrap_or_default().index) {
        return Err(Error::usage(
            "The service has changed since the dry run, so nothing was done. \
             Begin again on its page.",
        ));
    }

    let service_id = service.id.clone();
    let (_, action) = requested(&visit, &service).await?;
    match action {
        ServiceAction::Pause => drop(client.updates.pause(PauseRequest { service_id }).await?),
        ServiceAction::Resume => drop(client.updates.resume(ResumeRequest { service_id }).await?),
        ServiceAction::Promote => {
            let force = false;
            client.promote(&service, force).await?;
        }
        // An unchanged spec is not written, because it would displace the previous spec that a rollback restores.
        ServiceAction::Update(spec, _) if service.spec.as_ref() == Some(&*spec) => {}
        ServiceAction::Update(spec, rollback) => {
            let request = UpdateServiceRequest {
                service_id,
                service_version: service.meta.and_then(|meta| meta.version),
                spec: Some(*spec),
                rollback: rollback.into(),
            };
            let request = harm::accepting(request, &visit.query.accepted());
            let response = client.control.update_service(request).await?.into_inner();
            if is_return(&visit)
                && let Some(restored) = &response.service
            {
                skip_canaries(&mut client, restored).await?;
            }
        }
    }

    Ok(path("services", name(&service)))
}

/// Promotes the canaries that restoring an earlier version has started, if any. The manager sees an ordinary
/// update, but to the user it is a rollback, which must not wait for canaries.
async fn skip_canaries(client: &mut Client, restored: &Service) -> Result<(), Error> {
    if restored.trial().is_none() {
        return Ok(());
    }

    let force = true;
    client.promote(restored, force).await
}
