//! What becomes of the bind mounts of a project, in a cluster of the nodes `n1` at 192.0.2.1 and `n2` at 192.0.2.2.

mod bound_volumes;
mod engine_networks;
mod facts;
mod kept_files;
mod names;
mod nodes;
mod traefik;

use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    os::unix::fs::symlink,
    path::Path,
};

use project_plan::{DeployedProject, deployment::prepare};
use protocol::{
    swarm::{
        MissingPaths, MountPlace, NetworkNodes, NodeAnswers, Preparation, ProjectRecord,
        missing_paths::Nodes,
    },
    wire::{
        ContainerSpec, Mount, Node, NodeDescription, PluginDescription, Service, ServiceSpec, Task,
        TaskState, mount::Type, node_status::State, task_spec::Runtime,
    },
};
use tempfile::TempDir;

use crate::{Dependencies, Options, Stack, convert, load_as_compose, read_file};

/// Where a deployment comes from.
const LAPTOP: Option<&str> = None;
const N1: Option<&str> = Some("n1");
const N2: Option<&str> = Some("n2");

fn node(id: &str, engine_version: &str) -> Node {
    let mut description = NodeDescription { hostname: id.into(), ..Default::default() };
    description.set_own_version();
    let docker = PluginDescription { r#type: "Runtime".into(), name: "docker".into() };
    description.engine.get_or_insert_default().plugins.push(docker);
    description.engine.get_or_insert_default().engine_version = engine_version.into();

    let mut node = Node {
        id: id.into(),
        description: Some(description),
        spec: Some(Default::default()),
        ..Default::default()
    };
    node.status.get_or_insert_default().set_state(State::Ready);
    node.status.get_or_insert_default().addr = id.replace('n', "192.0.2.");
    node
}

/// Returns a new checkout with the folder `dir`, and a project whose service `a` has these keys.
fn checkout(keys: &str) -> TempDir {
    let folder = TempDir::new().unwrap();
    fs::create_dir(folder.path().join("dir")).unwrap();
    let file = format!("services: {{a: {{image: a, {keys}}}}}");
    fs::write(folder.path().join("compose.yml"), file).unwrap();
    folder
}

/// The cluster between deployments.
#[derive(Default)]
struct Cluster {
    record: ProjectRecord,
    resets_places: bool,
    plan_count: u32,
    /// The mount with which `stack deploy` has created the service on `n2`.
    earlier_mount: Option<Mount>,
    /// The services that deployments name; all if empty.
    selected: Vec<String>,
    engine_version: &'static str,
    missing_paths: MissingPaths,
    further_nodes: Vec<&'static str>,
    engine_networks: BTreeMap<String, NetworkNodes>,
    volume_holders: BTreeMap<String, BTreeSet<String>>,
    volume_copies: BTreeMap<String, Nodes>,
    bound_nodes: BTreeMap<String, BTreeSet<String>>,
    slot_nodes: BTreeMap<String, BTreeMap<u64, String>>,
    down_node: Option<&'static str>,
    /// Whether no service is deployed, as after `down`.
    is_removed: bool,
    /// The spec with which the service is deployed, in place of one from `stack deploy`.
    deployed_spec: Option<ServiceSpec>,
}

/// The result of a plan.
struct Planned {
    stack: Stack,
    plan: Preparation,
    warnings: Vec<String>,
}

impl Cluster {
    fn with_earlier_mount(kind: Type) -> Self {
        let mount = Mount {
            r#type: kind.into(),
            source: "old".into(),
            target: "/data".into(),
            ..Default::default()
        };
        Self { earlier_mount: Some(mount), ..Self::default() }
    }

    fn plan(&mut self, folder: &Path, from: Option<&str>) -> Result<Planned, String> {
        let options = Options { folder: folder.to_owned(), ..Default::default() };
        let files = load_as_compose(&options, Some("p"), &read_file);
        let converted = files.and_then(|files| convert(files, "p"));
        let mut stack = converted.map_err(|error| error.to_string())?;
        stack.select(&self.selected, Dependencies::Excluded);

        let mut request = stack.prepare_request(from);
        request.answers = Some(self.answers());
        request.resets_places = self.resets_places;
        self.plan_count += 1;
        let prepared = prepare(request, &self.deployed_project());
        let plan = prepared.preparation;
        stack.apply_preparation(&plan)?;

        let warnings = plan.findings.iter().filter(|finding| finding.is_warning());
        let warnings = warnings.map(ToString::to_string).collect();

        self.record = prepared.record;
        Ok(Planned { stack, plan, warnings })
    }

    fn answers(&self) -> NodeAnswers {
        let mut answers = NodeAnswers {
            missing_paths: Some(self.missing_paths.clone()),
            engine_networks: self.engine_networks.clone(),
            absent_volumes: vec!["p_new".into()],
            volume_copies: self.volume_copies.clone(),
            ..Default::default()
        };
        for (volume, ids) in &self.volume_holders {
            let ids = ids.iter().cloned().collect();
            answers.volume_holders.insert(volume.clone(), Nodes { ids });
        }
        answers
    }

    fn deployed_project(&self) -> DeployedProject {
        let mounts = Vec::from_iter(self.earlier_mount.clone());
        let runtime = Runtime::Container(ContainerSpec { mounts, ..Default::default() });
        let mut spec = ServiceSpec::default();
        spec.annotations.get_or_insert_default().name = "p_a".into();
        spec.task.get_or_insert_default().runtime = Some(runtime);

        let mut task = Task { node_id: "n2".into(), ..Default::default() };
        task.set_desired_state(TaskState::Running);

        let node_ids = ["n1", "n2"].iter().chain(&self.further_nodes);
        let mut nodes = Vec::from_iter(node_ids.map(|id| node(id, self.engine_version)));
        for down in nodes.iter_mut().filter(|node| self.down_node == Some(&node.id)) {
            down.status.get_or_insert_default().set_state(State::Down);
        }

        let service =
            Service { spec: self.deployed_spec.clone().or(Some(spec)), ..Default::default() };
        DeployedProject {
            services: if self.is_removed { Vec::new() } else { vec![service] },
            tasks: vec![task],
            nodes,
            bound_nodes: self.bound_nodes.clone(),
            slot_nodes: self.slot_nodes.clone(),
            places: self.record.clone(),
            id_prefix: self.plan_count.to_string(),
            ..Default::default()
        }
    }

    /// Deploys a new checkout. Returns words for the constraints, mounts, secrets and warnings of the service.
    fn deploy(&mut self, keys: &str, from: Option<&str>) -> String {
        let Planned { stack, plan, warnings } = self.plan(checkout(keys).path(), from).unwrap();
        let spec = &stack.services[0].spec;

        let mut words = Vec::from_iter(spec.constraints().iter().map(String::as_str));
        words.extend(
            spec.container().unwrap().mounts.iter().map(|mount| mount.r#type().as_str_name()),
        );
        words.extend(plan.files.iter().map(|_| "SECRET"));
        words.extend(warnings.iter().map(|_| "warning"));
        words.join(" ")
    }

    /// Deploys a folder, and returns the text of its warnings.
    fn warnings(&mut self, folder: &Path, from: Option<&str>) -> String {
        self.plan(folder, from).unwrap().warnings.concat()
    }

    /// Deploys a folder on `n1`, and returns the source of the service's first mount.
    fn mounted_source(&mut self, folder: &Path) -> String {
        let stack = self.plan(folder, N1).unwrap().stack;
        stack.services[0].spec.container().unwrap().mounts[0].source.clone()
    }
}

#[track_caller]
fn check(keys: &str, deployments: &[(Option<&str>, &str)]) {
    let mut cluster = Cluster::default();
    for (from, expected) in deployments {
        assert_eq!(cluster.deploy(keys, *from), *expected, "{keys} from {from:?}");
    }
}

#[test]
fn writable_folder_of_a_node_stays_there() {
    let first = (N2, "node.id==n2 BIND");
    check("volumes: [./dir:/a]", &[first, (LAPTOP, "node.id==n2 BIND warning")]);
    check("volumes: [./dir:/a]", &[first, (N2, "node.id==n2 BIND warning")]);
}

#[test]
fn sent_folder_stays_a_volume() {
    check("volumes: [./dir:/a, ./absent:/b]", &[(LAPTOP, "VOLUME VOLUME"), (N2, "VOLUME VOLUME")]);
}

#[test]
fn read_only_folder_is_sent_from_another_node() {
    check("volumes: [./dir:/a:ro]", &[(N2, "node.id==n2 BIND"), (N1, "node.id==n2 SECRET")]);
}

#[test]
fn writable_file_is_sent_with_a_warning() {
    check("volumes: [./compose.yml:/a]", &[(LAPTOP, "SECRET warning"); 2]);
}

#[test]
fn writable_absolute_path_stays_on_the_oldest_suitable_node() {
    check("volumes: [/srv:/a]", &[(LAPTOP, "node.id==n1 BIND"), (N2, "node.id==n1 BIND")]);

    let keys = "volumes: [/srv:/a], deploy: {placement: {constraints: [node.id!=n2]}}";
    check(keys, &[(N2, "node.id!=n2 node.id==n1 BIND"); 2]);
}

#[test]
fn read_only_and_system_paths_need_no_node() {
    check("volumes: [/srv:/a:ro, /var/run/docker.sock:/b]", &[(LAPTOP, "BIND BIND"); 2]);
}

#[test]
fn reader_of_a_written_folder_gets_a_node() {
    let keys = "volumes: [/srv/a:/a:ro]}, b: {image: b, volumes: [/srv:/a]";
    check(keys, &[(LAPTOP, "node.id==n1 BIND"); 2]);
}

#[test]
fn port_on_loopback_ties_its_service_to_a_node() {
    let port = "ports: ['127.0.0.1:1:1']";
    check(port, &[(N2, "node.id==n2"), (LAPTOP, "node.id==n2")]);
    check(&format!("{port}}}, b: {{image: b, network_mode: host"), &[(LAPTOP, "node.id==n1"); 2]);
}

#[test]
fn service_that_is_deployed_alone_stays_beside_the_port_that_it_calls() {
    let mut cluster = Cluster { selected: vec!["a".to_owned()], ..Cluster::default() };
    let keys = "network_mode: host}, b: {image: b, ports: ['127.0.0.1:1:1']";

    assert_eq!(cluster.deploy(keys, N2), "node.id==n2");
}

#[test]
fn read_only_part_of_a_writable_folder_warns_in_a_new_checkout() {
    let keys = "volumes: [./dir:/a, ./dir/public:/b:ro]";
    let first = (N2, "node.id==n2 BIND BIND");

    check(keys, &[first, (N2, "node.id==n2 BIND BIND warning warning")]);
}

#[test]
fn service_of_stack_deploy_keeps_its_folder() {
    let mut cluster = Cluster::with_earlier_mount(Type::Bind);

    assert_eq!(cluster.deploy("volumes: [./dir:/data]", N1), "node.id==n2 BIND warning");
}

#[test]
fn service_with_volumes_on_another_node_gets_its_files_sent() {
    let mut cluster = Cluster::with_earlier_mount(Type::Volume);

    assert_eq!(cluster.deploy("volumes: [/data, ./dir:/a:ro]", N1), "VOLUME SECRET");
}

#[test]
fn data_does_not_follow_the_link_to_the_current_release() {
    let mut cluster = Cluster::default();
    let release = checkout("volumes: [./dir:/a, ./compose.yml:/b:ro]");
    let links = TempDir::new().unwrap();
    let current = links.path().join("current");
    symlink(release.path(), &current).unwrap();

    let data = release.path().canonicalize().unwrap().join("dir");
    assert_eq!(Path::new(&cluster.mounted_source(&current)), data);

    let Planned { plan, warnings, .. } = cluster.plan(&current, N1).unwrap();
    assert_eq!(
        plan.direct_mounts[0].read_only_sources,
        [current.join("compose.yml").display().to_string()]
    );
    assert_eq!(warnings, [""; 0]);
}

#[test]
fn absolute_path_through_a_link_causes_a_warning_where_files_are_sent() {
    let links = TempDir::new().unwrap();
    let link = links.path().join("project");
    let project = checkout(&format!("volumes: ['{}/dir:/a']", link.display()));
    symlink(project.path(), &link).unwrap();

    let folder = project.path().canonicalize().unwrap();
    let mut cluster = Cluster::default();

    assert!(cluster.warnings(&folder, LAPTOP).contains("write ./dir"));
    assert_eq!(cluster.warnings(&folder, LAPTOP), "", "the node may have data by now");
    assert_eq!(Cluster::default().warnings(&folder, N1), "");
}

#[test]
fn path_through_a_link_keeps_its_name_if_stack_deploy_has_used_it() {
    let links = TempDir::new().unwrap();
    let link = links.path().join("project");
    let project = checkout(&format!("volumes: ['{}/dir:/data']", link.display()));
    symlink(project.path(), &link).unwrap();

    let folder = project.path().canonicalize().unwrap();
    let warnings = Cluster::with_earlier_mount(Type::Bind).warnings(&folder, LAPTOP);

    assert!(!warnings.contains("write ./dir"), "{warnings}");
}

#[test]
fn system_path_that_leads_into_the_project_causes_no_warning() {
    let project = checkout("");
    let folder = project.path().canonicalize().unwrap();
    let mount = format!("/proc/self/root{}/dir:/a", folder.display());
    let file = format!("services: {{a: {{image: a, volumes: ['{mount}']}}}}");
    fs::write(folder.join("compose.yml"), file).unwrap();

    assert_eq!(Cluster::default().warnings(&folder, LAPTOP), "");
}

#[test]
fn link_in_a_place_of_an_earlier_release_causes_a_warning_and_no_new_task() {
    let release = checkout("volumes: [./dir:/a, ./compose.yml:/b:ro]");
    let current = release.path().join("current");
    symlink(release.path(), &current).unwrap();
    let place = MountPlace {
        node_id: "n1".into(),
        path: current.join("dir").display().to_string(),
        ..Default::default()
    };
    let mut cluster = Cluster::default();
    cluster.record.places.insert("./dir".into(), place);

    let Planned { plan, warnings, .. } = cluster.plan(&current, N1).unwrap();

    assert!(warnings.concat().contains("contains a symbolic link"), "{plan:?}");
    assert!(plan.direct_mounts.is_empty());
}

#[test]
fn service_that_cannot_get_its_mounts_is_refused() {
    for (keys, from, expected) in [
        (
            "volumes: [{type: bind, source: absent, target: /a, bind: {create_host_path: false}}]",
            LAPTOP,
            "does not exist",
        ),
        ("volumes: [/srv:/a], devices: [/dev/fuse]", LAPTOP, "no active node"),
        ("volumes: [/srv:/a], devices: [/dev/fuse]", N1, "node n1"),
    ] {
        let refusal = Cluster::default().plan(checkout(keys).path(), from).err().unwrap();
        assert!(refusal.contains(expected), "{refusal}");
    }
}

/// Plans a new project from a laptop, and returns the constraints of its services with the warnings.
fn placement(services: &str, record: ProjectRecord) -> Result<String, String> {
    let folder = checkout("");
    fs::write(folder.path().join("compose.yml"), format!("services: {{{services}}}")).unwrap();
    let Planned { stack, warnings, .. } =
        Cluster { record, ..Default::default() }.plan(folder.path(), LAPTOP)?;

    let constraints = stack.services.iter().map(|service| service.spec.constraints().join("+"));
    Ok(Vec::from_iter(constraints.chain(warnings)).join(" "))
}

fn with_homes(homes: &[(&str, &str)]) -> ProjectRecord {
    let homes = homes.iter().map(|(service, node)| (service.to_string(), node.to_string()));
    ProjectRecord { homes: homes.collect(), ..Default::default() }
}

#[test]
fn services_that_share_a_network_run_on_the_node_to_which_one_is_tied() {
    let services = "app: {image: a, network_mode: 'service:vpn'}, vpn: {image: v}, z: {image: z}";
    let planned = |homes| placement(services, with_homes(homes));

    assert_eq!(planned(&[]).unwrap(), "node.id==n1 node.id==n1 ");
    assert_eq!(planned(&[("p_app", "n2")]).unwrap(), "node.id==n2 node.id==n2 ");

    let error = planned(&[("p_app", "n2"), ("p_vpn", "n1")]).unwrap_err();
    assert!(error.contains("tied to n1 and n2"), "{error}");
}

#[test]
fn service_with_a_new_volume_for_a_folder_runs_where_it_is_deployed() {
    for (volume, expected) in [("new", &["node.id==n1"][..]), ("used", &[])] {
        let folder = checkout("");
        let options = "{driver_opts: {type: none, o: bind, device: /srv/db}}";
        let file = format!(
            "{{services: {{a: {{image: a, volumes: ['{volume}:/db']}}}}, volumes: {{{volume}: {options}}}}}"
        );
        fs::write(folder.path().join("compose.yml"), file).unwrap();

        let planned = Cluster::default().plan(folder.path(), N1).unwrap();

        assert_eq!(planned.stack.services[0].spec.constraints(), expected);
    }
}

#[test]
fn host_gateway_on_any_node_gets_a_warning() {
    let hosts = "extra_hosts: ['host.docker.internal:host-gateway']";
    let placed = format!("{hosts}, deploy: {{placement: {{constraints: [node.id==n1]}}}}");

    assert_eq!(Cluster::default().deploy(hosts, N1), "warning");
    assert_eq!(Cluster::default().deploy(&placed, N1), "node.id==n1");
}

#[test]
fn new_service_with_a_bind_mount_runs_beside_the_volume_that_it_shares() {
    let constraints = |archive: &str| {
        let folder = checkout("");
        let file = format!(
            "{{services: {{backup: {{image: b, volumes: ['old:/data:ro', '{archive}:/archive']}}}}, \
             volumes: {{old: {{name: old}}}}}}"
        );
        fs::write(folder.path().join("compose.yml"), file).unwrap();

        let planned = Cluster::with_earlier_mount(Type::Volume).plan(folder.path(), N1).unwrap();
        planned.stack.services[0].spec.constraints().concat()
    };

    assert_eq!(constraints("/srv/archive"), "node.id==n2");
    assert_eq!(constraints("./dir"), "", "the folder is sent, and the volume binds the service");
}

#[test]
fn inner_folder_shares_the_volume_of_the_outer_one_on_recent_engines() {
    let folder = checkout("volumes: [.:/app, ./dir:/data]");

    for (engine_version, part) in [("26.1.5", Some("dir")), ("20.10.24", None)] {
        let mut cluster = Cluster { engine_version, ..Cluster::default() };
        let Planned { stack, warnings, .. } = cluster.plan(folder.path(), LAPTOP).unwrap();

        let mounts = &stack.services[0].spec.container().unwrap().mounts;
        assert_eq!(mounts[1].project_part(), part);
        assert_eq!(mounts[0].source == mounts[1].source, part.is_some());
        assert_eq!(warnings.is_empty(), part.is_some());
    }
}

#[test]
fn inner_folder_keeps_its_volume_after_an_upgrade_of_the_engines() {
    let folder = checkout("volumes: [.:/app, ./dir:/data]");
    let mut cluster = Cluster::default();
    cluster.plan(folder.path(), LAPTOP).unwrap();

    cluster.engine_version = "26.1.5";
    assert_eq!(cluster.plan(folder.path(), LAPTOP).unwrap().plan.folders.len(), 2);
}

#[test]
fn named_volume_that_looks_generated_is_not_taken_for_a_folder() {
    let folder = checkout("");
    let file = "services: {a: {image: a, volumes: ['pg-20260101:/a:nocopy', './dir:/b']}}
volumes: {pg-20260101: }";
    fs::write(folder.path().join("compose.yml"), file).unwrap();

    let stack = Cluster::default().plan(folder.path(), LAPTOP).unwrap().stack;

    let mounts = &stack.services[0].spec.container().unwrap().mounts;
    assert_eq!(Vec::from_iter(mounts.iter().map(Mount::stands_for_project_path)), [false, true]);
}
