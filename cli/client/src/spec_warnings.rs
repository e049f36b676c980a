//! Warnings about specs that a manager accepts, but whose tasks fail on their node or whose settings can be lost.
//! Also warns of volumes that several tasks write to, and of risky schedules, canaries and autoscaling rules.

use std::{collections::BTreeSet, path::Path};

use protocol::{
    features,
    image::is_host,
    local_volume::is_name,
    settings::{RELEASED_LEVEL, SERVICE, Setting},
    wire::{
        ContainerSpec, FileTarget, ListNodesRequest, ListServicesRequest, Mount, Node,
        NodeDescription, NodeRole, ServiceSpec, config_reference, list_nodes_request, mount::Type,
        restart_policy::RestartCondition, secret_reference, service_spec::Mode,
        update_config::UpdateOrder,
    },
};

use crate::{
    Client, exposure,
    object::node,
    writers::{guarded_mounts, network_volume_warning, overlap_warning},
};

/// The names of signals without `SIG`. Real-time signals begin with `RTMIN` or `RTMAX`.
const SIGNALS: &str = "ABRT ALRM BUS CHLD CLD CONT FPE HUP ILL INT IO IOT KILL PIPE POLL PROF PWR \
    QUIT SEGV STKFLT STOP SYS TERM TRAP TSTP TTIN TTOU URG USR1 USR2 VTALRM WINCH XCPU XFSZ";

const RELATIVE_TARGET: &str =
    "or use a target without a leading /, which is in $SWARM_SECRETS_DIR or $SWARM_CONFIGS_DIR";

/// Returns the warnings that a spec has and the one before it had not.
pub fn new_warnings(before: &ServiceSpec, after: &ServiceSpec) -> Vec<String> {
    let known = warnings(before);
    warnings(after).into_iter().filter(|warning| !known.contains(warning)).collect()
}

/// Returns the warnings that follow from a spec alone, without a look at the cluster.
pub fn warnings(spec: &ServiceSpec) -> Vec<String> {
    let Some(container) = spec.container() else { return Vec::new() };
    let mut reasons = faults(container);
    if is_host(&container.image) {
        reasons.extend(faults_of_process(container));
    }
    let reasons = reasons.into_iter().map(|reason| format!("no task will run, {reason}"));
    reasons
        .chain(shared_target(spec))
        .chain(overlap_warning(spec))
        .chain(network_volume_warning(spec))
        .chain(workload_warnings(spec))
        .chain(exposure::warnings(spec))
        .collect()
}

/// Warns of schedules, canaries and autoscaling rules that are valid but rarely do what their user wants.
fn workload_warnings(spec: &ServiceSpec) -> impl Iterator<Item = String> {
    let mut warnings = Vec::new();

    if spec.has_schedule() && can_restart_forever(spec) {
        warnings.push(
            "a run that fails is restarted without end, and holds up later ones: limit its \
             restarts, or give the schedule a timeout",
        );
    }

    if spec.uses_canaries() && guarded_mounts(spec).next().is_some() {
        warnings.push(
            "a canary has the volumes of its slot open beside the old task: do not use canaries \
             for a database",
        );
    }

    if let Some(scaling) = spec.autoscale_rules() {
        if scaling.memory.is_some() && scaling.cpu.is_none() && scaling.requests.is_none() {
            warnings.push(
                "few programs release memory, so a service that autoscales by memory may never \
                 shrink: prefer cpu or requests",
            );
        }
        if scaling.min == 0 && !spec.ports().is_empty() {
            warnings.push(
                "connections to published ports neither wake the service nor keep it awake: only \
                 its HTTP routes do",
            );
        }
    }
    warnings.into_iter().map(str::to_owned)
}

/// Whether neither the restart policy nor a timeout of the schedule ends a run that keeps failing. A `max_attempts`
/// of 0 means no limit.
fn can_restart_forever(spec: &ServiceSpec) -> bool {
    let restart = spec.task.as_ref().and_then(|task| task.restart).unwrap_or_default();
    restart.condition() != RestartCondition::None
        && restart.max_attempts == 0
        && spec.schedule_rules().timeout.is_none()
}

/// Warns if a spec in `after` has one of swarmd's own settings (`table`) that `before` lacks, while a manager is
/// Docker or an older swarmd. Such a manager drops the settings that it does not know. Only the first new setting
/// is checked, and `list_nodes` is called only then, so that other changes cost no request.
pub async fn lost_setting<S, F: Future<Output = Option<Vec<Node>>>>(
    table: &[Setting<S>],
    before: &S,
    after: &[&S],
    list_nodes: impl FnOnce(ListNodesRequest) -> F,
) -> Option<String> {
    let new_setting = table.iter().find(|setting| {
        setting.get(before).is_none() && after.iter().any(|spec| setting.get(spec).is_some())
    })?;

    let filters =
        list_nodes_request::Filters { roles: vec![NodeRole::Manager.into()], ..Default::default() };
    let managers = list_nodes(ListNodesRequest { filters: Some(filters) }).await?;

    older_manager_warning(new_setting, &managers)
        .or_else(|| docker_manager_warning(new_setting, &managers))
}

/// Warns of a manager whose swarmd is older than a setting.
fn older_manager_warning<S>(setting: &Setting<S>, managers: &[Node]) -> Option<String> {
    // Nodes report the settings that they know as features. Settings up to this level are older than those reports,
    // so a manager can know such a setting without reporting it.
    if setting.level <= RELEASED_LEVEL {
        return None;
    }

    // Docker engines are left to `docker_manager_warning`, because no upgrade gives them the setting.
    let lacks_setting = |description: &NodeDescription| {
        !description.is_engine() && !features::contains(description.features(), setting.name)
    };
    let older =
        managers.iter().find(|node| node.description.as_ref().is_some_and(lacks_setting))?;
    Some(format!(
        "manager {} does not know the setting {}, and drops it: upgrade that manager",
        node::name(older),
        setting.name
    ))
}

/// Warns of a manager that is a Docker engine, which knows none of swarmd's settings.
fn docker_manager_warning<S>(setting: &Setting<S>, managers: &[Node]) -> Option<String> {
    let engine = managers
        .iter()
        .find(|node| node.description.as_ref().is_some_and(NodeDescription::is_engine))?;
    Some(format!(
        "manager {} is a Docker engine: while it leads, the setting {} has no effect and can be \
         lost",
        node::name(engine),
        setting.name
    ))
}

impl Client {
    /// Warns if a spec in `after` gains a setting that a manager would drop, because that manager is Docker or an
    /// older swarmd. There is no warning if the managers cannot be listed.
    pub async fn lost_setting<S>(
        &self,
        table: &[Setting<S>],
        before: &S,
        after: &[&S],
    ) -> Option<String> {
        let list = async |request| {
            Some(self.control.clone().list_nodes(request).await.ok()?.into_inner().nodes)
        };
        Box::pin(lost_setting(table, before, after, list)).await
    }
}

/// Fails if a manager would drop the options of routes, and so serve a restricted route to everyone. A leader of this
/// release refuses that itself.
pub async fn check_route_options(
    client: &Client,
    specs: &[&ServiceSpec],
) -> Result<(), crate::Error> {
    let parts = protocol::settings::SERVICE_PARTS;
    match client.lost_setting(parts, &ServiceSpec::default(), specs).await {
        Some(reason) => Err(crate::Error::Failed(reason)),
        None => Ok(()),
    }
}

/// Returns all warnings for the services of a stack. The specs are compared with an empty one, so that every
/// deployment repeats the warning about a setting that Docker or an older manager would drop.
pub async fn of_stack(client: &mut Client, specs: &[&ServiceSpec]) -> Vec<String> {
    let mut found = Vec::new();
    for spec in specs {
        found.extend(warnings(spec).iter().map(|text| format!("service {}: {text}", spec.name())));
    }
    found.extend(taken_targets(client, specs).await);
    found.extend(client.lost_setting(SERVICE, &ServiceSpec::default(), specs).await);
    found
}

/// Warns of other services whose processes have one of the absolute targets of these specs. Stored
/// services with their names are about to be replaced.
pub async fn taken_targets(client: &mut Client, specs: &[&ServiceSpec]) -> Vec<String> {
    if specs.iter().all(|spec| absolute_targets(spec).is_empty()) {
        return Vec::new();
    }
    // A warning is no reason to fail. If the manager is gone, the next call reports that.
    let listed = client.control.list_services(ListServicesRequest::default()).await;
    let services = listed.map(|listed| listed.into_inner().services).unwrap_or_default();
    let stored: Vec<_> = services.into_iter().filter_map(|service| service.spec).collect();
    conflicts(specs, &stored)
}

fn conflicts(specs: &[&ServiceSpec], stored: &[ServiceSpec]) -> Vec<String> {
    let is_kept = |old: &&ServiceSpec| specs.iter().all(|spec| spec.name() != old.name());
    let mut others: Vec<_> = stored.iter().filter(is_kept).collect();
    let mut warnings = Vec::new();
    for spec in specs {
        let targets = absolute_targets(spec);
        let shared = others.iter().find_map(|other| {
            Some((other.name(), *absolute_targets(other).intersection(&targets).next()?))
        });
        warnings.extend(shared.map(|(other, target)| {
            format!(
                "tasks of {} fail on nodes that run {other}, because only one process of a node can \
                 have a file at {}: keep them apart with constraints, {RELATIVE_TARGET}",
                spec.name(),
                target.display()
            )
        }));
        others.push(spec);
    }
    warnings
}

/// Warns if two tasks of a service can meet on a node and need the same path there.
fn shared_target(spec: &ServiceSpec) -> Option<String> {
    let target = absolute_targets(spec).first()?.display();
    let per_node = spec.task.as_ref()?.placement.as_ref().map_or(0, |it| it.max_replicas);
    let starts_first = spec.update.is_some_and(|update| update.order() == UpdateOrder::StartFirst);
    let remedy = match spec.mode.as_ref()? {
        Mode::Replicated(mode) if mode.replicas > 1 && per_node != 1 => {
            "add --replicas-max-per-node 1"
        }
        Mode::ReplicatedJob(job) if job.total_completions > 1 && job.max_concurrent != 1 => {
            "add --max-concurrent 1"
        }
        Mode::Replicated(_) | Mode::Global(_) if starts_first => "use --update-order stop-first",
        Mode::Replicated(_) | Mode::ReplicatedJob(_) | Mode::Global(_) | Mode::GlobalJob(_) => {
            return None;
        }
    };
    Some(format!(
        "a second task on a node fails, because only one process can have a file at {target}: \
         {remedy}, {RELATIVE_TARGET}"
    ))
}

/// What neither a container nor a process can have.
fn faults(container: &ContainerSpec) -> Vec<String> {
    let mut faults = Vec::new();
    if !is_signal(&container.stop_signal) {
        faults.push(format!("the stop signal {} is unknown", container.stop_signal));
    }
    let mut absolute = BTreeSet::new();
    for FileTarget { name, uid, gid, .. } in files(container) {
        if [uid, gid].iter().any(|owner| !owner.is_empty() && owner.parse::<u32>().is_err()) {
            faults.push(format!("the uid and gid of the file {name} must be numbers"));
        }
        if name.starts_with('/') && !absolute.insert(Path::new(name)) {
            faults.push(format!("two secrets or configs have the target {name}"));
        }
    }
    for Mount { target, .. } in container.mounts.iter().filter(|mount| !is_template(&mount.target))
    {
        // Nodes with Windows take `C:\data` and `\\.\pipe\name`.
        let is_windows = !is_host(&container.image) && target.contains([':', '\\']);
        if !is_windows && (!target.starts_with('/') || Path::new(target).parent().is_none()) {
            faults.push(format!("the mount target {target:?} must be an absolute path below /"));
        }
    }
    faults
}

fn faults_of_process(container: &ContainerSpec) -> Vec<String> {
    let mut faults = Vec::new();
    if container.command.iter().chain(&container.args).next().is_none_or(String::is_empty) {
        faults.push("the image host needs a command".to_owned());
    }
    let files = files(container).map(|file| &file.name);
    for target in files.chain(container.mounts.iter().map(|mount| &mount.target)) {
        if target.split('/').any(|part| part == "..") {
            faults.push(format!("the target {target} of a plain process must not contain \"..\""));
        }
    }
    for mount in container.mounts.iter().filter(|mount| mount.is_named_volume()) {
        faults.extend(fault_of_volume(mount, container));
    }
    faults
}

fn fault_of_volume(mount: &Mount, container: &ContainerSpec) -> Option<String> {
    let Mount { source, target, .. } = mount;
    let options = mount.volume_options.clone().unwrap_or_default();
    let driver = options.driver_config.unwrap_or_default();

    if !["", "local"].contains(&&*driver.name) || !driver.options.is_empty() {
        Some("plain processes cannot have volume drivers and their options".to_owned())
    } else if !options.subpath.is_empty() {
        Some("plain processes cannot have volume-subpath".to_owned())
    } else if mount.r#type() == Type::Volume && !is_name(source) && !is_template(source) {
        Some(format!("the volume name {source:?} may only have letters, digits, _, . and -"))
    } else {
        let is_hidden = |file: &&FileTarget| Path::new(&file.name).starts_with(target);
        let hidden = files(container).find(is_hidden).filter(|_| target.starts_with('/'))?;
        Some(format!("the volume at {target} would hide the file {}", hidden.name))
    }
}

fn is_signal(text: &str) -> bool {
    let name = text.to_ascii_uppercase();
    let name = name.strip_prefix("SIG").unwrap_or(&name);
    text.is_empty()
        || text.parse().is_ok_and(|number: u8| (1..=64).contains(&number))
        || ["RTMIN", "RTMAX"].iter().any(|start| name.starts_with(start))
        || SIGNALS.split(' ').any(|known| known == name)
}

fn is_template(text: &str) -> bool {
    text.contains("{{")
}

/// The paths of the machine at which the processes of a service have secrets and configs.
fn absolute_targets(spec: &ServiceSpec) -> BTreeSet<&Path> {
    let process = spec.container().filter(|container| is_host(&container.image));
    let targets = process.into_iter().flat_map(files).map(|file| Path::new(&file.name));
    targets.filter(|target| target.is_absolute()).collect()
}

fn files(container: &ContainerSpec) -> impl Iterator<Item = &FileTarget> {
    let secrets = container.secrets.iter().filter_map(|secret| {
        let secret_reference::Target::File(file) = secret.target.as_ref()?;
        Some(file)
    });
    secrets.chain(container.configs.iter().filter_map(|config| match config.target.as_ref()? {
        config_reference::Target::File(file) => Some(file),
        config_reference::Target::Runtime(_) => None,
    }))
}

#[cfg(test)]
mod tests {
    use protocol::wire::{self, task_spec::Runtime};

    use super::*;

    fn config(name: &str, uid: &str) -> wire::ConfigReference {
        let file = FileTarget { name: name.into(), uid: uid.into(), ..FileTarget::default() };
        let target = Some(config_reference::Target::File(file));
        wire::ConfigReference { target, ..Default::default() }
    }

    fn volume(source: &str, target: &str) -> Vec<Mount> {
        let (source, target) = (source.to_owned(), target.to_owned());
        vec![Mount { r#type: Type::Volume.into(), source, target, ..Mount::default() }]
    }

    /// A process with a config at `/etc/site`.
    fn spec(name: &str, replicas: u64, change: impl FnOnce(&mut ContainerSpec)) -> ServiceSpec {
        let mut container = ContainerSpec {
            image: "host".into(),
            args: vec!["true".into()],
            configs: vec![config("/etc/site", "")],
            ..ContainerSpec::default()
        };
        change(&mut container);
        let runtime = Some(Runtime::Container(container));
        ServiceSpec {
            annotations: Some(wire::Annotations { name: name.into(), ..Default::default() }),
            task: Some(wire::TaskSpec { runtime, ..Default::default() }),
            mode: Some(Mode::Replicated(wire::ReplicatedService { replicas })),
            ..ServiceSpec::default()
        }
    }

    #[test]
    fn spec_that_no_node_can_run_causes_a_warning() {
        #[track_caller]
        fn check(change: impl FnOnce(&mut ContainerSpec), expected: &str) {
            let found = warnings(&spec("a", 1, change));
            assert_eq!(found.len(), usize::from(!expected.is_empty()), "{found:?}");
            assert!(found.concat().contains(expected), "{found:?}");
        }
        check(|_| {}, "");
        check(|it| it.args.clear(), "needs a command");
        check(|it| it.stop_signal = "SIGTREM".into(), "SIGTREM is unknown");
        check(|it| it.stop_signal = "quit".into(), "");
        check(|it| it.configs.push(config("a", "www")), "must be numbers");
        check(|it| it.configs.push(config("/etc//site", "")), "two secrets or configs");
        check(|it| it.configs.push(config("../a", "")), "must not contain");
        check(|it| it.mounts = volume("v", "data"), "must be an absolute path");
        check(|it| it.mounts = volume("a b", "/data"), "the volume name");
        check(|it| it.mounts = volume("v{{.Task.Slot}}", "/data"), "");
        check(|it| it.mounts = volume("v", "/etc"), "would hide the file /etc/site");
    }

    fn spec_with_volume(replicas: u64, name: &str) -> ServiceSpec {
        spec("a", replicas, |container| container.mounts = volume(name, "/data"))
    }

    #[test]
    fn replicas_with_one_volume_name_cause_a_warning() {
        let warning = overlap_warning(&spec_with_volume(2, "v")).unwrap();
        assert!(warning.ends_with("name it v-{{.Task.Slot}}"));
    }

    #[test]
    fn autoscaling_onto_one_volume_causes_a_warning() {
        let mut spec = spec_with_volume(1, "v");
        protocol::workload::AUTOSCALE.set_text(&mut spec, "1-3").unwrap();

        assert!(warnings(&spec).concat().contains("autoscaled replicas"));
    }

    #[test]
    fn one_volume_for_each_replica_causes_no_warning() {
        assert_eq!(overlap_warning(&spec_with_volume(1, "v")), None);
        assert_eq!(overlap_warning(&spec_with_volume(2, "v-{{.Task.Slot}}")), None);
    }

    #[test]
    fn start_first_update_with_a_volume_causes_a_warning() {
        let mut spec = spec_with_volume(2, "v-{{.Task.Slot}}");
        spec.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);

        assert!(warnings(&spec).concat().contains("two tasks have volume"));
    }

    #[test]
    fn processes_that_can_meet_at_one_target_cause_a_warning() {
        let (one, mut two) = (spec("a", 1, |_| {}), spec("a", 2, |_| {}));
        assert!(new_warnings(&one, &two).concat().contains("/etc/site: add --replicas-max-per"));
        assert_eq!(new_warnings(&two, &spec("a", 3, |_| {})), [""; 0]);
        assert_eq!(warnings(&spec("a", 2, |it| it.image = "redis".into())), [""; 0]);
        assert_eq!(warnings(&spec("a", 2, |it| it.configs = vec![config("site", "")])), [""; 0]);
        two.task.as_mut().unwrap().placement.get_or_insert_default().max_replicas = 1;
        assert_eq!(warnings(&two), [""; 0]);
        two.update.get_or_insert_default().set_order(UpdateOrder::StartFirst);
        assert!(warnings(&two).concat().contains("--update-order stop-first"));
        let other = spec("b", 1, |_| {});
        assert_eq!(conflicts(&[&one], &[two]), [""; 0], "it replaces the stored one");
        assert_eq!(conflicts(&[&one, &other], &[]).len(), 1);
        assert!(
            conflicts(&[&one], &[other])[0].starts_with("tasks of a fail on nodes that run b,")
        );
    }
}
