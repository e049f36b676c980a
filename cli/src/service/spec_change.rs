//! Changes of existing services: `service update`, `scale` and `rollback`.

use std::str::FromStr;

use protocol::{
    finding::FindingCode,
    harm, remedy,
    settings::SERVICE,
    swarm::PlanRequest,
    wire::{
        Mount, Service, ServiceSpec, UpdateConfig, UpdateServiceRequest, Version,
        update_service_request::Rollback,
    },
};
use swarm_client::{
    Client, Error,
    object::mode::{AUTOSCALED, is_job, scale_spec},
    plans::Occasion,
    retry::retry_on_conflict,
    spec_warnings,
    writers::overlap_warning,
};

use super::{
    change::ApplyOptions,
    flags::{References, ServiceChanges},
    pinning, updates,
    warnings::warnings,
};
use crate::{
    accept::{self, Acceptance},
    explain,
    permissions::GuardedKind,
    text,
    value::Invalid,
};

/// A service and its new number of replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ServiceScale {
    service: String,
    replicas: u64,
}

impl FromStr for ServiceScale {
    type Err = Invalid;

    fn from_str(text: &str) -> Result<Self, Invalid> {
        let (service, replicas) = text.split_once('=').unwrap_or_default();
        match replicas.parse() {
            Ok(replicas) if !service.is_empty() => {
                Ok(Self { service: service.to_owned(), replicas })
            }
            Ok(_) | Err(_) => Err(Invalid::new("use SERVICE=REPLICAS")),
        }
    }
}

/// A change of a service.
enum SpecChange<'c> {
    /// Applies the flags of `service update`.
    Flags(&'c ServiceChanges, &'c References),
    /// Sets the number of replicas, for a job that of completions.
    Scale(u64),
    /// Returns to the previous spec.
    Previous,
    /// Returns to an earlier spec.
    Earlier(Box<ServiceSpec>),
}

impl SpecChange<'_> {
    /// Returns the spec that a service gets. `spec` is its present one, with the references of the
    /// flags.
    fn apply(&self, service: &Service, mut spec: ServiceSpec) -> Result<ServiceSpec, Error> {
        match self {
            Self::Flags(changes, _) => {
                changes.apply(&mut spec)?;
                if changes.has("replicas") && spec.is_autoscaled() {
                    return Err(Error::usage(AUTOSCALED));
                }
            }
            Self::Scale(replicas) => scale_spec(&mut spec, *replicas).map_err(Error::usage)?,
            // The manager restores this spec, whatever the request contains.
            Self::Previous => {
                return service.previous_spec.clone().ok_or_else(|| {
                    let name = super::name(service);
                    Error::Failed(format!("service {name} does not have a previous spec"))
                });
            }
            Self::Earlier(earlier) => spec.clone_from(earlier),
        }
        Ok(spec)
    }

    /// Whether the operator must be allowed to see the values of specs. For a viewer, specs that
    /// differ only in hidden values look equal, so the change would seem to be made already.
    fn needs_values(&self) -> bool {
        match self {
            Self::Flags(changes, _) => !changes.is_empty(),
            Self::Scale(_) | Self::Previous | Self::Earlier(_) => true,
        }
    }

    /// Returns the codes of the harms that the flags accept, or that the change asks for in so many words.
    fn accepted(
        &self,
        flags: &Acceptance,
        before: &ServiceSpec,
        after: &ServiceSpec,
    ) -> Vec<String> {
        let mut codes = flags.codes_for(before.name());

        if self.only_unmounts(before, after) {
            codes.push(FindingCode::DataLeftBehind.name().to_owned());
        }
        codes
    }

    /// Whether the change takes data from no other paths than those that `--mount-rm` names.
    fn only_unmounts(&self, before: &ServiceSpec, after: &ServiceSpec) -> bool {
        let Self::Flags(changes, _) = self else { return false };
        let Some((old, new)) = before.container().zip(after.container()) else { return false };

        let unmounted = changes.unmounted_paths();
        let has_same_data = |mount: &Mount| {
            new.mounts.iter().any(|kept| kept.target == mount.target && kept.source == mount.source)
        };
        let mut others = old.mounts.iter().filter(|mount| !unmounted.contains(&mount.target));

        !unmounted.is_empty() && others.all(has_same_data)
    }

    fn occasion(&self) -> Occasion {
        match self {
            Self::Flags(..) | Self::Scale(_) => Occasion::Deployment,
            Self::Previous | Self::Earlier(_) => Occasion::Rollback,
        }
    }

    fn rollback(&self) -> Rollback {
        match self {
            Self::Previous => Rollback::Previous,
            Self::Flags(..) | Self::Scale(_) | Self::Earlier(_) => Rollback::None,
        }
    }

    /// Returns the settings with which a manager replaces tasks after the change; none for jobs,
    /// which have no updates.
    fn settings(&self, service: &Service, after: &ServiceSpec) -> Option<UpdateConfig> {
        let config = match self {
            Self::Previous => after.rollback,
            Self::Flags(..) | Self::Scale(_) | Self::Earlier(_) => after.update,
        };
        let default = UpdateConfig { parallelism: 1, ..UpdateConfig::default() };
        (!is_job(service)).then(|| config.unwrap_or(default))
    }

    fn warnings(&self, service: &Service, after: &ServiceSpec) -> Vec<String> {
        let before = service.spec.clone().unwrap_or_default();
        let mut found = match self {
            Self::Flags(changes, _) => warnings(changes, &before, after),
            Self::Scale(_) | Self::Previous | Self::Earlier(_) => Vec::new(),
        };

        let is_scheduled = before.has_schedule() || after.has_schedule();
        if is_job(service) && !is_scheduled && before != *after {
            found.push("all tasks of the job run again, because it is updated".to_owned());
        }
        found
    }
}

/// Changes a service as the flags say.
pub(super) async fn update(
    client: &mut Client,
    name: String,
    changes: &ServiceChanges,
    references: &References,
    acceptance: &Acceptance,
    manner: ApplyOptions,
) -> Result<(), Error> {
    let change = match changes.is_rollback() {
        true => SpecChange::Previous,
        false => SpecChange::Flags(changes, references),
    };
    apply(client, vec![(name, change)], acceptance, manner).await
}

/// Scales services, then waits for their tasks as `manner` says.
pub(super) async fn scale(
    client: &mut Client,
    services: &[ServiceScale],
    acceptance: &Acceptance,
    manner: ApplyOptions,
) -> Result<(), Error> {
    let names: Vec<_> = services.iter().map(|scale| scale.service.clone()).collect();
    GuardedKind::Service.check_all(client, &names).await?;

    let change = |one: &ServiceScale| (one.service.clone(), SpecChange::Scale(one.replicas));
    apply(client, services.iter().map(change).collect(), acceptance, manner).await
}

/// Returns a service to its previous spec, or to the one with a version.
pub(super) async fn roll_back(
    client: &mut Client,
    name: String,
    version: Option<u64>,
    acceptance: &Acceptance,
    manner: ApplyOptions,
) -> Result<(), Error> {
    let Some(version) = version else {
        return apply(client, vec![(name, SpecChange::Previous)], acceptance, manner).await;
    };
    let service = client.service(&name).await?;
    let earlier = updates::history(client, &service.id).await?;
    let spec = earlier.into_iter().find(|one| one.version == version).and_then(|one| one.spec);
    let spec = spec.ok_or_else(|| {
        Error::usage(format!(
            "service {name} has no earlier version {version}: {} lists them",
            remedy::service_history(&name)
        ))
    })?;
    apply(client, vec![(name, SpecChange::Earlier(Box::new(spec)))], acceptance, manner).await
}

/// Writes all changes and prints the IDs of the services before it waits for any. A change that
/// fails does not stop the others.
async fn apply(
    client: &mut Client,
    changes: Vec<(String, SpecChange<'_>)>,
    acceptance: &Acceptance,
    manner: ApplyOptions,
) -> Result<(), Error> {
    let (mut written, mut errors) = (Vec::new(), Vec::new());
    for (name, change) in changes {
        let attempt = async || Box::pin(write(client, &name, &change, acceptance, manner)).await;
        let outcome = Box::pin(retry_on_conflict(attempt)).await;
        match outcome {
            Ok(Some((id, version))) => {
                manner.print_id(&id)?;
                written.push((name, id, version));
            }
            Ok(None) => {}
            Err(error) => errors.push(error),
        }
    }
    for (name, id, version) in written {
        if let Err(error) = manner.await_tasks(client, &id, &name, version).await {
            // The user may have interrupted the wait.
            errors.push(error);
            break;
        }
    }
    Error::combined(errors)
}

/// Writes a change. Returns the ID of the service, and the new version of its spec if it has one.
/// A dry run only shows the plan.
async fn write(
    client: &mut Client,
    name: &str,
    change: &SpecChange<'_>,
    acceptance: &Acceptance,
    manner: ApplyOptions,
) -> Result<Option<(String, Option<Version>)>, Error> {
    if change.needs_values() {
        client.check_reads_values().await?;
    }

    let service = client.service(name).await?;
    let before = service.spec.clone().unwrap_or_default();
    let mut spec = before.clone();
    let mut warnings = Vec::new();
    if let SpecChange::Flags(_, references) = change {
        warnings.extend(references.apply(client, &mut spec).await?);
    }
    let mut spec = change.apply(&service, spec)?;
    if let SpecChange::Flags(changes, _) = change {
        pinning::apply(client, changes, &mut spec, Some(&before)).await;
    }

    let is_same = spec == before;
    if is_same && matches!(change, SpecChange::Flags(..)) && !manner.only_waits() {
        return Err(Error::usage("no changes detected"));
    }

    if let Some(notice) = client.enforce_singleton(Some(&before), &mut spec).await {
        let message = format!("service {}: {notice}", spec.name());
        text::findings::print(&[FindingCode::Singleton.general(message)]);
    }
    if let Some(notice) = client.enforce_stop_first(Some(&before), &mut spec).await {
        let message = format!("service {}: {notice}", spec.name());
        text::findings::print(&[FindingCode::StopFirst.general(message)]);
    }

    warnings.extend(change.warnings(&service, &spec));
    warnings.extend(warnings_of_new_spec(client, &before, &spec).await);
    let mut findings = client.plan_spec_change(&before, &spec, change.occasion()).await;
    findings.extend(warnings.iter().map(|text| FindingCode::Spec.about(name, text)));

    // The leader takes the return to an earlier version for an ordinary update.
    let accepted = change.accepted(acceptance, &before, &spec);
    accept::check(&findings, &accepted)?;

    let service_version = service.meta.and_then(|meta| meta.version);
    if manner.dry_run {
        let settings = change.settings(&service, &spec);
        let request = PlanRequest { spec: Some(spec), service_id: service.id, service_version };
        findings.extend(explain::plan(client, &before, request, settings, manner.format).await?);
        accept::check(&findings, &accepted)?;
        text::findings::print(&findings);
        return Ok(None);
    }
    if spec == before {
        return Ok(Some((service.id, None)));
    }

    let request = UpdateServiceRequest {
        service_id: service.id.clone(),
        service_version,
        spec: Some(spec),
        rollback: change.rollback().into(),
    };
    let request = harm::accepting(request, &accepted);
    let after = client.control.update_service(request).await?.into_inner().service;
    text::findings::print(&findings);

    // `rollback --to` is sent as an ordinary update, so the manager may have started canaries (a trial). A rollback
    // must not wait for canaries, so they are promoted at once.
    if let SpecChange::Earlier(_) = change
        && let Some(after) = &after
        && after.trial().is_some()
    {
        let force = true;
        client.promote(after, force).await?;
    }
    Ok(Some((service.id, after.and_then(|service| service.spec_version))))
}

/// Returns the warnings about a changed spec that do not depend on the command which has changed it.
async fn warnings_of_new_spec(
    client: &mut Client,
    before: &ServiceSpec,
    after: &ServiceSpec,
) -> Vec<String> {
    let mut warnings = spec_warnings::new_warnings(before, after);

    warnings.extend(client.lost_setting(SERVICE, before, &[after]).await);

    let replaces_tasks = before.task != after.task;
    if replaces_tasks {
        warnings.extend(spec_warnings::taken_targets(client, &[after]).await);
    }

    // An overlap is mentioned whenever it happens, and not only when the spec first allows it.
    let starts_beside_old_tasks = replaces_tasks && after.has_start_first_order();
    let adds_replicas = after.replicas_max() > before.replicas_max();
    if (starts_beside_old_tasks || adds_replicas)
        && let Some(warning) = overlap_warning(after)
        && !warnings.contains(&warning)
    {
        warnings.push(warning);
    }
    warnings
}

#[cfg(test)]
mod tests {
    use protocol::wire::{Annotations, GlobalService, ReplicatedJob, ReplicatedService};

    use protocol::wire::service_spec::Mode;

    use super::*;
    use crate::service::tests::created;

    fn spec(mode: Mode) -> ServiceSpec {
        ServiceSpec { mode: Some(mode), ..ServiceSpec::default() }
    }

    fn replicated(replicas: u64) -> ServiceSpec {
        spec(Mode::Replicated(ReplicatedService { replicas }))
    }

    fn job(total_completions: u64) -> ServiceSpec {
        spec(Mode::ReplicatedJob(ReplicatedJob { max_concurrent: 2, total_completions }))
    }

    fn service(spec: ServiceSpec) -> Service {
        Service { spec: Some(spec), ..Service::default() }
    }

    fn scaled(spec: ServiceSpec) -> Result<ServiceSpec, Error> {
        SpecChange::Scale(9).apply(&service(spec.clone()), spec)
    }

    #[test]
    fn scale_needs_a_service_and_a_number() {
        let scale = ServiceScale { service: "web".to_owned(), replicas: 3 };
        assert_eq!("web=3".parse::<ServiceScale>(), Ok(scale));
        for text in ["web", "=3", "web=", "web=-1", "web=a"] {
            let error = text.parse::<ServiceScale>().unwrap_err();
            assert_eq!(error.to_string(), "use SERVICE=REPLICAS", "{text}");
        }
    }

    #[test]
    fn only_replicated_services_and_jobs_are_scaled() {
        assert_eq!(scaled(replicated(1)).unwrap(), replicated(9));
        assert_eq!(scaled(job(5)).unwrap(), job(9));
        let error = scaled(spec(Mode::Global(GlobalService {}))).unwrap_err().to_string();
        assert_eq!(error, "scale can only be used with replicated or replicated-job mode");
    }

    #[test]
    fn rollback_needs_a_previous_spec() {
        let annotations = Annotations { name: "web".to_owned(), ..Annotations::default() };
        let spec = ServiceSpec { annotations: Some(annotations), ..replicated(2) };
        let mut service = service(spec.clone());
        let error = SpecChange::Previous.apply(&service, spec.clone()).unwrap_err().to_string();
        assert_eq!(error, "service web does not have a previous spec");
        service.previous_spec = Some(replicated(1));
        assert_eq!(SpecChange::Previous.apply(&service, spec.clone()).unwrap(), replicated(1));
        assert_eq!(SpecChange::Previous.rollback(), Rollback::Previous);
        let earlier = SpecChange::Earlier(Box::new(replicated(7)));
        assert_eq!(earlier.apply(&service, spec).unwrap(), replicated(7));
        assert_eq!(earlier.rollback(), Rollback::None, "it is an ordinary update");
    }

    #[test]
    fn restored_spec_without_update_settings_stays_without_them() {
        let present = created("--env A=2").unwrap();
        // swarmctl gives this service update settings, but another client may have left them out.
        let from_other_client = ServiceSpec { update: None, ..created("--env A=1").unwrap() };
        let change = SpecChange::Earlier(Box::new(from_other_client));
        let spec = change.apply(&service(present.clone()), present).unwrap();
        assert_eq!(spec.update, None);
    }

    #[test]
    fn a_rollback_has_settings_of_its_own() {
        let config = |parallelism| UpdateConfig { parallelism, ..UpdateConfig::default() };
        let after = ServiceSpec { rollback: Some(config(5)), ..replicated(9) };
        let parallelism = |change: &SpecChange<'_>, after: &ServiceSpec| {
            change.settings(&service(after.clone()), after).map(|settings| settings.parallelism)
        };
        assert_eq!(parallelism(&SpecChange::Previous, &after), Some(5));
        assert_eq!(parallelism(&SpecChange::Scale(9), &after), Some(1), "the default of managers");
        assert_eq!(parallelism(&SpecChange::Scale(9), &job(9)), None);
    }

    #[test]
    fn changes_of_a_job_warn_that_it_runs_again() {
        let warned = |before: ServiceSpec, after: ServiceSpec| {
            SpecChange::Scale(9).warnings(&service(before), &after).join("")
        };
        assert!(warned(job(5), job(9)).contains("run again"));
        assert_eq!(warned(job(9), job(9)), "", "nothing is written");
        assert_eq!(warned(replicated(5), replicated(9)), "");
    }
}
