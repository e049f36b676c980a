//! Brings the whole machine to the networks that the leader wants. An update that would end the
//! encryption of all networks without saying so is refused.

mod applied;
mod program;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    net::Ipv4Addr,
    panic::resume_unwind,
    path::{Path, PathBuf},
    sync::Arc,
    thread,
};

use protocol::swarm::{NetworkProblem, NetworkUpdate};

pub(crate) use self::applied::AppliedNetworks;
use self::applied::router_plans;
use crate::{
    kernel::{host, ignore_absent, namespace, nft, passages::read_bridge, router},
    logic::{
        encryption::WIREGUARD_ID,
        passages::{GatewayBridge, Passages},
    },
    machine::{FileVersion, Machine, MachineState},
    resolver::control,
};

/// How many routers are programmed at the same time. Each mostly waits for the kernel.
const THREADS_MAX: usize = 8;

/// A node on its machine.
#[derive(Clone, Debug)]
pub(crate) struct MachineNode {
    pub(crate) machine: Machine,
    pub(crate) cluster_id: String,
    pub(crate) node_id: String,
    /// A file in the state directory. The node uses the machine while it exists.
    pub(crate) marker: PathBuf,
    pub(crate) publish_address: Option<Ipv4Addr>,
    /// The program that becomes the resolver.
    pub(crate) program: PathBuf,
}

/// How much of the kernel's state is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ApplyDepth {
    /// The routers are as they were last programmed.
    Change,
    /// Everything is compared.
    Repair,
    /// The rules and the resolver, which may be of another release, are replaced too.
    Start,
}

/// Makes the next programming write all rules again. Rules count as intact while the recorded
/// generation equals the kernel's counter of changes to nftables, so the records are reset to 0.
fn forget_generations(state: &mut MachineState) {
    state.host_generation = 0;
    for router in state.routers.values_mut() {
        router.generation = 0;
    }
}

pub(crate) fn problem(network_id: &str, error: &impl ToString) -> NetworkProblem {
    NetworkProblem { network_id: network_id.to_owned(), port: None, error: error.to_string() }
}

impl MachineNode {
    /// Applies the networks that this node has received. Without any, or if another node of the machine has
    /// newer ones, it keeps those of the machine. The `withdrawn` tasks get no new connections in either case.
    /// `last` is the result of the previous call.
    pub(crate) fn apply(
        &self,
        last: AppliedNetworks,
        wanted: Option<NetworkUpdate>,
        withdrawn: &[String],
        depth: ApplyDepth,
    ) -> io::Result<AppliedNetworks> {
        let Self { machine, cluster_id, node_id, .. } = self;
        if let Some(wanted) = &wanted {
            self.check_encryption(wanted)?;
        }
        let needs_routers = wanted.as_ref().is_some_and(|wanted| !wanted.networks.is_empty());
        if !needs_routers && !machine.has_node(node_id) {
            return Ok(AppliedNetworks::unrouted(wanted.unwrap_or_default()));
        }

        let _lock = machine.lock()?;
        let present = self.present_state(last, depth);
        let before = &*present.state;
        if let Some(reason) = machine.foreign_use(before, cluster_id) {
            return Err(io::Error::other(reason));
        }

        let mut state = before.clone_without_networks();
        state.cluster_id.clone_from(cluster_id);
        state.passages.get_or_insert_with(|| Passages::after_release_0_6(&before.networks));
        let is_of_other_node = before.node_id != *node_id && machine.has_node(&before.node_id);
        match wanted {
            Some(wanted)
                if is_of_other_node
                    && wanted.host != before.networks.host
                    && host::is_local(before.networks.host.into()) =>
            {
                return Err(other_address(before));
            }
            Some(wanted) if is_of_other_node && wanted.version <= before.networks.version => {
                state.networks.clone_from(&before.networks)
            }
            Some(wanted) => {
                (state.networks, state.node_id) = (wanted, node_id.clone());
                state.publish_address = self.publish_address.map_or(0, u32::from);
            }
            // An earlier daemon was killed before it saved anything.
            None if before.node_id.is_empty() => return Ok(AppliedNetworks::default()),
            None => state.networks.clone_from(&before.networks),
        }
        if state.networks.networks.is_empty() {
            self.remove_all()?;
            return Ok(AppliedNetworks::unrouted(state.networks));
        }

        machine.add_node(node_id, &self.marker)?;
        self.withdraw_tasks(&mut state, withdrawn);
        let (plans, mut problems) = self.program(&present, &mut state, depth)?;
        if state != *before {
            machine.save(&state)?;
        }
        problems.extend(self.serve_names(&state, depth));

        let file = FileVersion::of(&machine.state_file());
        Ok(AppliedNetworks { state: Arc::new(state), problems, plans: Arc::new(plans), file })
    }

    /// Returns what was last applied to the machine, by any of its nodes. The caller holds the lock.
    fn present_state(&self, last: AppliedNetworks, depth: ApplyDepth) -> AppliedNetworks {
        if depth == ApplyDepth::Change && last.is_in(&self.machine.state_file()) {
            return last;
        }

        let mut state = self.machine.load().unwrap_or_default();
        if depth == ApplyDepth::Start {
            // The rules in the kernel may be those of another release.
            forget_generations(&mut state);
        }
        AppliedNetworks::of_loaded(state)
    }

    /// Takes the withdrawn tasks of all nodes of the machine out of its pools. They are part of the
    /// state, because another node would otherwise put them back with its next repair.
    fn withdraw_tasks(&self, state: &mut MachineState, own_tasks: &[String]) {
        let withdrawn = &mut state.withdrawn_tasks;
        withdrawn.retain(|_, node_id| *node_id != self.node_id && self.machine.has_node(node_id));
        withdrawn.extend(own_tasks.iter().map(|task_id| (task_id.clone(), self.node_id.clone())));
    }

    /// Remembers in a file that the cluster encrypts all networks, and refuses an update that lacks
    /// the setting. A leader can lose the setting with an earlier backup, and
    /// such a loss must not end the encryption.
    fn check_encryption(&self, wanted: &NetworkUpdate) -> io::Result<()> {
        // The file is `node-ID.encrypted`, in the state directory of the node.
        let path = self.marker.with_added_extension("encrypted");
        match wanted.settings.as_ref().and_then(|settings| settings.encrypt_networks) {
            Some(true) if !path.exists() => fs::write(path, ""),
            Some(false) => ignore_absent(fs::remove_file(path)),
            None if path.exists() => Err(io::Error::other(
                "the leader has lost the setting that encrypts all networks: run \
                 `swarmctl cluster update default --encrypt-networks`, or the same with `=false`",
            )),
            Some(true) | None => Ok(()),
        }
    }

    /// Whether the rules of the host have this generation, the gateway bridge is the same, and the resolver listens in
    /// every router.
    pub(crate) fn is_intact(&self, host_generation: u32, bridge: Option<GatewayBridge>) -> bool {
        nft::generation().is_ok_and(|generation| generation == host_generation)
            && read_bridge().is_ok_and(|present| present == bridge)
            && control::ask(&self.machine).is_ok_and(|status| status.errors.is_empty())
    }

    /// Makes sure that a resolver listens in every router.
    fn serve_names(&self, state: &MachineState, depth: ApplyDepth) -> Vec<NetworkProblem> {
        let status = control::provide(&self.machine, &self.program, depth == ApplyDepth::Start);
        let problems = state.routers.keys().filter_map(|id| {
            let settings = state.networks.networks.get(id)?.settings.as_ref()?;
            match &status {
                Ok(status) => Some(problem(id, status.errors.get(&settings.vxlan_id)?)),
                Err(error) => (!settings.ingress).then(|| problem(id, error)),
            }
        });

        let mut problems = Vec::from_iter(problems);
        if let Ok(status) = status {
            problems.extend(status.port_problems);
        }
        problems
    }

    /// Opens the namespace of a router. If its path is gone, as it is for a daemon in a new mount namespace,
    /// the resolver still has it.
    pub(crate) fn open_namespace(&self, vxlan_id: u32) -> Option<File> {
        namespace::open(&self.machine.namespace(vxlan_id)).or_else(|| {
            let status = control::ask(&self.machine).ok()?;
            namespace::open(Path::new(status.namespaces.get(&vxlan_id)?))
        })
    }

    fn provide_namespace(&self, vxlan_id: u32) -> io::Result<File> {
        let path = self.machine.namespace(vxlan_id);
        if let Some(namespace) = namespace::open(&path) {
            return Ok(namespace);
        }
        let namespace = self.open_namespace(vxlan_id).map_or_else(namespace::create, Ok)?;
        namespace::keep(&namespace, &path).map(|()| namespace)
    }

    fn remove_router(&self, vxlan_id: u32) -> io::Result<()> {
        let namespace = self.open_namespace(vxlan_id);
        router::remove(namespace.as_ref(), &self.machine.namespace(vxlan_id), vxlan_id)
    }

    /// Takes this node off the machine. The last one removes everything.
    pub(crate) fn leave(&self) -> io::Result<()> {
        if !self.machine.has_node(&self.node_id) {
            return Ok(());
        }
        let _lock = self.machine.lock()?;
        self.machine.remove_node(&self.node_id)?;
        if self.machine.any_node().is_some() { Ok(()) } else { self.remove_all() }
    }

    fn remove_all(&self) -> io::Result<()> {
        let plans = router_plans(&self.machine.load().unwrap_or_default());
        let mut ids = BTreeSet::from_iter(plans.values().map(|plan| plan.settings.vxlan_id));
        ids.extend(self.machine.namespaces());
        ids.insert(WIREGUARD_ID);

        host::remove()?;
        in_parallel(Vec::from_iter(ids), |id| self.remove_router(*id))
            .into_iter()
            .collect::<io::Result<()>>()?;
        control::stop(&self.machine);
        self.machine.remove()
    }
}

/// The leader knows the nodes of one machine only by their common address.
fn other_address(machine: &MachineState) -> io::Error {
    io::Error::other(format!(
        "node {} on this machine has another data path address: start both with --data-path-addr {}",
        machine.node_id,
        Ipv4Addr::from(machine.networks.host)
    ))
}

fn in_parallel<T: Sync, R: Send>(items: Vec<T>, work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    let share = items.len().div_ceil(THREADS_MAX).max(1);
    thread::scope(|scope| {
        let start = |items: &'_ [T]| Vec::from_iter(items.iter().map(&work));
        let threads =
            Vec::from_iter(items.chunks(share).map(|items| scope.spawn(move || start(items))));
        let results =
            threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)));
        results.flatten().collect()
    })
}

#[cfg(test)]
mod tests {
    use protocol::swarm::MachineSettings;

    use super::*;

    /// `None` stands for a leader that sends no setting, as after a downgrade or the restore of an
    /// earlier backup.
    #[test]
    fn only_an_explicit_setting_ends_encryption() {
        let folder = tempfile::tempdir().unwrap();
        let node = MachineNode {
            machine: Machine::current(),
            marker: folder.path().join("n"),
            cluster_id: String::new(),
            node_id: String::new(),
            publish_address: None,
            program: PathBuf::new(),
        };
        let apply = |encrypt_networks| {
            let settings = Some(MachineSettings { encrypt_networks, ..Default::default() });
            node.apply(
                AppliedNetworks::default(),
                Some(NetworkUpdate { settings, ..Default::default() }),
                &[],
                ApplyDepth::Change,
            )
        };

        apply(None).expect("a cluster without encryption needs no setting");
        apply(Some(true)).expect("encryption begins");
        apply(None).expect_err("the leader has lost the setting");
        apply(Some(false)).expect("encryption ends");
        apply(None).expect("the setting is no longer needed");
    }
}
