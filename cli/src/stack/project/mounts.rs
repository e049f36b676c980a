//! Decides what becomes of the bind mounts of a project, and on which nodes their services run. A writable path
//! keeps its place, wherever later deployments come from.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    path::{Path, PathBuf},
};

use compose::{Declared, NAMESPACE_LABEL, Place, Stack, StackService};
use protocol::{
    container_option::{Instruction, PortAddress, volume_name},
    local_volume::is_system_path,
    swarm::{MountPlace, StackPlaces, Sticky},
    wire::{
        Annotations, FileTarget, Mount, Node, SecretReference, SecretSpec, ServiceSpec,
        mount::{Type, VolumeOptions},
        node_spec::Availability,
        secret_reference::Target,
        service_spec::Mode,
    },
};
use swarm_client::{Error, object::node};

use super::{pack, running::RunningMounts, suits};
use crate::stack::sent_files::SENT_FILE_LABEL;

const RESET: &str = "--reset-mounts chooses anew, and leaves the data where it is";

#[derive(Default)]
pub(super) struct MountPlan<'p> {
    pub(super) places: StackPlaces,
    /// The folder that each volume stands for.
    pub(super) fills: BTreeMap<String, PathBuf>,
    pub(super) lines: Vec<String>,
    pub(super) warnings: Vec<String>,
    stack: String,
    /// The node that this command runs on; empty on another machine.
    here: &'p str,
    nodes: &'p [Node],
    running: BTreeMap<String, RunningMounts>,
    /// Whether a service on the network of its node may use a port of another on loopback.
    shares_loopback: bool,
    /// The name of each source that is the same on all machines. Only those of the project are relative.
    keys: BTreeMap<String, String>,
    /// The sources that any service can write to.
    writable: BTreeSet<String>,
    secrets: BTreeMap<String, Declared<SecretSpec>>,
}

fn binds(spec: &ServiceSpec) -> impl Iterator<Item = &Mount> {
    spec.container().into_iter().flat_map(|it| &it.mounts).filter(|it| it.r#type() == Type::Bind)
}

fn has_address(spec: &ServiceSpec) -> bool {
    spec.task.as_ref().is_some_and(|task| task.instructions().port_addresses().next().is_some())
}

fn is_on_host(spec: &ServiceSpec) -> bool {
    spec.task.iter().flat_map(|it| &it.networks).any(|it| it.target == "host")
}

fn is_global(spec: &ServiceSpec) -> bool {
    matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)))
}

fn key_of(source: &str, stack: &Stack) -> String {
    let folder = stack.project_folder.as_deref().filter(|it| it.parent().is_some());
    let (written, path) = (stack.relative_sources.get(source), Path::new(source));
    // `${PWD}/data` is a part of the project, too.
    let above = folder.into_iter().flat_map(Path::ancestors).take(if written.is_some() {
        usize::MAX
    } else {
        1
    });
    let relative = above
        .enumerate()
        .find_map(|(steps, it)| Some((steps, path.strip_prefix(it).ok()?.display())));
    match relative.filter(|_| written.is_none_or(|it| !it.starts_with('~'))) {
        Some((0, rest)) => format!("./{rest}"),
        Some((steps, rest)) => format!("{}{rest}", "../".repeat(steps)),
        None => PathBuf::from_iter(written.map_or(path, Path::new)).display().to_string(),
    }
}

impl<'p> MountPlan<'p> {
    pub(super) fn apply(
        stack: &mut Stack,
        places: StackPlaces,
        here: &'p str,
        nodes: &'p [Node],
        running: BTreeMap<String, RunningMounts>,
    ) -> Result<Self, Error> {
        let mut plan =
            Self { places, stack: stack.name.clone(), here, nodes, running, ..Self::default() };
        for Mount { source, readonly, .. } in stack.services.iter().flat_map(|it| binds(&it.spec)) {
            let key = key_of(source, stack);
            if !readonly && !is_system_path(&key) {
                plan.writable.insert(source.clone());
            }
            plan.keys.insert(source.clone(), key);
        }
        // A reader of a part of a writable folder of a node, or of the whole, needs the same node.
        let is_related = |one: &str, other: &str| {
            Path::new(one).starts_with(other) || Path::new(other).starts_with(one)
        };
        let absolute =
            plan.keys.iter().filter(|(_, key)| key.starts_with('/') && *key != "/").map(|it| it.0);
        let related = Vec::from_iter(
            absolute.filter(|it| plan.writable.iter().any(|other| is_related(it, other))).cloned(),
        );
        plan.writable.extend(related);
        plan.shares_loopback =
            [has_address, is_on_host].iter().all(|is| stack.services.iter().any(|it| is(&it.spec)));
        stack.services.iter().for_each(|it| plan.adopt(&it.spec));
        for StackService { spec, place, .. } in &mut stack.services {
            if has_address(spec)
                || binds(spec).next().is_some()
                || plan.shares_loopback && is_on_host(spec)
            {
                plan.add(spec, place).map_err(|why| place.diagnostic(why))?;
            }
            let pairs =
                plan.running.get(spec.name()).into_iter().flat_map(|it| it.same_targets(spec));
            plan.warnings.extend(
                pairs
                    // Every deployment warns of the local volumes that it leaves.
                    .filter(|(old, _)| !old.binds())
                    .filter(|(old, new)| old.source != new.source && !new.source.contains("{{"))
                    .map(|(old, new)| {
                        format!(
                            "{}: {} was {:?} and becomes {:?}: no data is copied",
                            spec.name(),
                            new.target,
                            old.source,
                            new.source
                        )
                    }),
            );
        }
        for (source, key) in &plan.keys {
            let outer = plan.fills.iter().find(|(_, it)| {
                Path::new(source).parent().is_some_and(|parent| parent.starts_with(it))
            });
            plan.warnings.extend(outer.map(|(volume, _)| format!("{key} is separate from its copy in volume {volume}: changes in one do not show in the other")));
        }
        stack.secrets.own.extend(mem::take(&mut plan.secrets).into_values());
        Ok(plan)
    }

    fn node_name(&self, id: &str) -> String {
        self.nodes.iter().find(|it| it.id == id).map_or(id, node::name).to_owned()
    }

    /// Returns the node that a service must run on; empty for any.
    fn home(&self, spec: &ServiceSpec) -> Result<String, String> {
        let is_placed = !spec.constraints().is_empty();
        let fits =
            |id: &&str| !is_placed || self.nodes.iter().any(|it| it.id == *id && suits(it, spec));
        let is_spread =
            is_placed && matches!(spec.mode, Some(Mode::Replicated(it)) if it.replicas > 1);
        let place = |mount: &Mount| self.places.paths.get(&self.keys[&mount.source]);
        let own = self.places.services.get(spec.name()).map(String::as_str);
        let recorded = binds(spec).filter_map(place).map(|it| &*it.node_id).chain(own.filter(fits));
        let mut homes = BTreeSet::from_iter(recorded.filter(|it| !it.is_empty())).into_iter();
        let last = self
            .running
            .get(spec.name())
            .filter(|running| !running.node_id.is_empty() && running.is_bound)
            .map(|it| &*it.node_id);
        let has_data = binds(spec).any(|it| {
            self.writable.contains(&it.source)
                && self.keys[&it.source].starts_with('/')
                && place(it).is_none()
        });
        let needs_node =
            has_data || self.shares_loopback && (has_address(spec) || is_on_host(spec));
        // A service with data elsewhere gets its files as from another machine.
        let is_free = own.is_none()
            && binds(spec).all(|it| place(it).is_none())
            && last.is_none_or(|it| it == self.here);
        Ok(match (homes.next(), homes.next(), last) {
            (Some(one), Some(other), _) => {
                return Err(format!(
                    "its bind mounts are on {} and on {}: {RESET}",
                    self.node_name(one),
                    self.node_name(other)
                ));
            }
            (Some(home), ..) => home.to_owned(),
            _ if is_global(spec) || is_spread => String::new(),
            (.., Some(last)) if needs_node => last.to_owned(),
            _ if !self.here.is_empty() && (is_free || needs_node) && fits(&self.here) => {
                self.here.to_owned()
            }
            _ => self.first_node(spec, needs_node)?,
        })
    }

    /// A service of `stack deploy` keeps the folders that it has.
    fn adopt(&mut self, spec: &ServiceSpec) {
        let Some(running) = self.running.get(spec.name()).filter(|it| !it.is_compose) else {
            return;
        };
        for (old, new) in running.same_targets(spec) {
            if old.r#type() == Type::Bind && self.writable.contains(&new.source) {
                let place =
                    MountPlace { node_id: running.node_id.clone(), path: old.source.clone() };
                self.places.paths.entry(self.keys[&new.source].clone()).or_insert(place);
            }
        }
    }

    fn add(&mut self, spec: &mut ServiceSpec, place: &Place) -> Result<(), String> {
        let (name, home) = (spec.name().to_owned(), self.home(spec)?);
        let is_local = !home.is_empty() && home == self.here;
        self.places.services.insert(name.clone(), home.clone());
        let mut mounts = Vec::new();
        for mount in mem::take(&mut container(spec).mounts) {
            match mount.r#type() == Type::Bind {
                true => mounts.extend(self.replace(mount, spec, is_local, &home, place)?),
                false => mounts.push(mount),
            }
        }
        container(spec).mounts = mounts;
        if home.is_empty() {
            let ports = container(spec).instructions().port_addresses();
            self.lines.extend(ports.map(|PortAddress { port, address, .. }| {
                format!("{name}: port {port} listens on {address} of the node that runs it")
            }));
            return Ok(());
        }
        let node = self.node_name(&home);
        if self.nodes.iter().all(|it| it.id != home || !suits(it, spec) && !node::is_down(it)) {
            return Err(format!(
                "its bind mounts or port addresses tie it to node {node}, which lacks an engine, a device or a constraint of it, or was removed: \
                 --send-files unties a new service; {RESET}"
            ));
        }
        self.lines
            .push(format!("{name}: runs on {node}, because of its bind mounts or port addresses"));
        spec.task
            .get_or_insert_default()
            .placement
            .get_or_insert_default()
            .constraints
            .push(format!("node.id=={home}"));
        Ok(())
    }

    /// For a deployment from another machine: the node with the address of a port, or one for new data.
    fn first_node(&self, spec: &ServiceSpec, has_data: bool) -> Result<String, String> {
        let mut addresses = spec
            .container()
            .into_iter()
            .flat_map(|container| container.instructions().port_addresses())
            .map(|limit| limit.address)
            .filter(|address| !address.starts_with("127.") && *address != "::1");
        let owner = addresses.find_map(|address| {
            self.nodes.iter().find(|it| it.status.as_ref().is_some_and(|it| it.addr == address))
        });
        let is_active = |it: &&Node| {
            !node::is_down(it)
                && it.spec.as_ref().is_some_and(|it| it.availability() == Availability::Active)
        };
        match owner
            .or_else(|| self.nodes.iter().filter(is_active).find(|it| has_data && suits(it, spec)))
        {
            None if has_data => {
                Err("no active node has an engine, its devices and its constraints: add one"
                    .to_owned())
            }
            node => Ok(node.map(|it| it.id.clone()).unwrap_or_default()),
        }
    }

    /// Returns the mount that stands for a bind mount; none if a secret does.
    fn replace(
        &mut self,
        mount: Mount,
        spec: &mut ServiceSpec,
        is_local: bool,
        home: &str,
        at: &Place,
    ) -> Result<Option<Mount>, String> {
        let (key, path, name) = (
            self.keys[&mount.source].clone(),
            PathBuf::from(&mount.source),
            spec.name().to_owned(),
        );
        let (is_writable, stays) =
            (self.writable.contains(&mount.source), is_local || key.starts_with('/'));
        let is_absent = || path.try_exists().is_ok_and(|it| !it);
        let place = match self.places.paths.get(&key) {
            Some(place) => place.clone(),
            None if stays => MountPlace { node_id: home.to_owned(), path: mount.source.clone() },
            None if is_absent() && mount.bind_options.is_none_or(|it| !it.createmountpoint) => {
                return Err(format!("{key} does not exist: create it"));
            }
            None if is_absent() || is_writable && path.is_dir() => MountPlace::default(),
            None => return self.send(&key, mount, spec, at).map(|()| None),
        };
        if is_writable {
            self.places.paths.insert(key.clone(), place.clone());
        }
        if !place.path.is_empty() {
            if !stays || Path::new(&place.path) != path {
                let node =
                    if home.is_empty() { "its nodes".to_owned() } else { self.node_name(home) };
                self.warnings.push(format!(
                    "{name}: {key} is still {} on {node}, and not the one here: {RESET}",
                    place.path
                ));
            }
            if home.is_empty() {
                self.lines.push(format!("{name}: {key} is that of whichever node runs it"));
            }
            return Ok(Some(Mount { source: place.path, ..mount }));
        }
        let volume = volume_name(&self.stack, key.trim_start_matches("./"));
        self.lines.push(format!("{name}: {key} is volume {volume}, which is filled once: later changes here do not reach it"));
        self.fills.insert(volume.clone(), path);
        if !is_global(spec) && spec.task.as_ref().is_some_and(|it| it.sticky() == Sticky::Default) {
            spec.task
                .get_or_insert_default()
                .placement
                .get_or_insert_default()
                .set_sticky(Sticky::Require);
            container(spec).add_instruction(Instruction::ShareVolumes { stack: &self.stack })?;
        }
        let volume_options =
            Some(VolumeOptions { nocopy: true, labels: self.labels(), ..Default::default() });
        Ok(Some(Mount {
            r#type: Type::Volume.into(),
            source: volume,
            bind_options: None,
            volume_options,
            ..mount
        }))
    }

    fn labels(&self) -> BTreeMap<String, String> {
        [(NAMESPACE_LABEL.to_owned(), self.stack.clone())].into()
    }

    fn send(
        &mut self,
        key: &str,
        mount: Mount,
        spec: &mut ServiceSpec,
        at: &Place,
    ) -> Result<(), String> {
        let pack::SecretFile { data, is_packed, file } =
            pack::secret(mount.source.as_ref()).map_err(|error| error.to_string())?;
        let long = volume_name(&self.stack, key.trim_start_matches("./"));
        // Later versions add a number.
        let name = long
            .rsplit_once('-')
            .map(|(words, checksum)| format!("{words:.48}-{checksum}"))
            .unwrap_or_default();
        let line = format!("{}: {key} travels as secret {name}", spec.name());
        match mount.readonly {
            true => self.lines.push(line),
            false => self
                .warnings
                .push(format!("{line}, which is read-only: add :ro, or mount its folder")),
        }
        if is_packed {
            container(spec).add_instruction(Instruction::Unpack { target: &mount.target })?;
        }
        let target = Some(Target::File(FileTarget { name: mount.target, ..file }));
        container(spec).secrets.push(SecretReference {
            secret_name: name.clone(),
            target,
            ..Default::default()
        });
        let mut labels = self.labels();
        labels.insert(SENT_FILE_LABEL.to_owned(), "true".to_owned());
        let annotations = Some(Annotations { name: name.clone(), labels, ..Default::default() });
        self.secrets.insert(
            name,
            Declared {
                place: at.clone(),
                value: SecretSpec { annotations, data: data.into(), ..Default::default() },
            },
        );
        Ok(())
    }
}

fn container(spec: &mut ServiceSpec) -> &mut protocol::wire::ContainerSpec {
    spec.container_mut().expect("every service of a stack has one")
}
