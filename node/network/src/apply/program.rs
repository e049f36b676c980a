//! Programs the kernel for a new state of the machine: WireGuard, the entrances, the routers, and then the host.
//!
//! A router is the network namespace that serves one overlay network on this machine. A repair
//! compares the plans with the kernel, while an ordinary change compares them with the last plans.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io,
    net::Ipv4Addr,
};

use protocol::swarm::NetworkProblem;

use super::{
    AppliedNetworks, ApplyDepth, MachineNode,
    applied::{RouterPlans, router_plans},
    in_parallel, problem,
};
use crate::{
    kernel::{host, passages::read_bridge, router, wireguard},
    logic::{
        encryption::{WIREGUARD_ID, WireguardPlan},
        host::HostPlan,
        router::{PublishedPort, RouterPlan, peer_numbers},
    },
    machine::MachineState,
    ports,
};

/// The routers of the machine before and after a change.
struct RouterChange<'a> {
    before: &'a MachineState,
    old: &'a RouterPlans,
    new: RouterPlans,
    /// Whether everything is compared with the kernel, and not only with `old`.
    is_repair: bool,
}

impl MachineNode {
    /// Brings the kernel from `present` to `state`, records in `state` what has worked, and returns
    /// its plans and the problems. The order matters: encrypted routers need WireGuard, and the host gets rules
    /// only for routers that have worked.
    pub(super) fn program(
        &self,
        present: &AppliedNetworks,
        state: &mut MachineState,
        depth: ApplyDepth,
    ) -> io::Result<(RouterPlans, Vec<NetworkProblem>)> {
        let before = &*present.state;

        // The ingress router numbers the other machines, to send each reply back through the
        // machine of its request.
        let mut networks = state.networks.networks.values();
        let ingress = networks
            .find(|network| network.settings.as_ref().is_some_and(|settings| settings.ingress));
        state.peer_numbers = peer_numbers(&before.peer_numbers, ingress);

        let passages = state.passages.get_or_insert_default();
        passages.set_bridge(read_bridge()?);
        passages.renumber(&state.networks);
        let shortages = passages.shortages().into_iter();
        let mut problems = Vec::from_iter(shortages.map(|(id, reason)| problem(id, &reason)));

        let mut change = RouterChange {
            before,
            old: &present.plans,
            new: router_plans(state),
            is_repair: depth >= ApplyDepth::Repair,
        };

        self.remove_unwanted(&change)?;
        let wireguard = self.program_wireguard(&change, state);
        let failed_entrances = self.program_entrances(&change);
        close_entrances(&mut change.new, failed_entrances.keys());
        problems.extend(failed_entrances.iter().map(|(id, error)| problem(id, error)));
        problems.extend(self.program_routers(&change, &wireguard, state));
        problems.extend(program_host(&change, state));
        Ok((change.new, problems))
    }

    /// Removes the routers of the networks that have left the machine. A repair also removes the
    /// namespaces, and the saved DNS settings of containers, that no plan accounts for.
    fn remove_unwanted(&self, change: &RouterChange<'_>) -> io::Result<()> {
        let RouterChange { old, new, .. } = change;
        let gone = old.iter().filter(|(id, _)| !new.contains_key(*id));
        let mut gone = BTreeSet::from_iter(gone.map(|(_, plan)| plan.settings.vxlan_id));

        if change.is_repair {
            let is_wanted = |id: u32| {
                id == WIREGUARD_ID || new.values().any(|plan| plan.settings.vxlan_id == id)
            };
            gone.extend(self.machine.namespaces().into_iter().filter(|id| !is_wanted(*id)));
            self.machine.retain_name_sources(|client| {
                new.values().any(|plan| plan.local.contains(&client))
            });
        }

        gone.into_iter().try_for_each(|vxlan_id| self.remove_router(vxlan_id))
    }

    /// Creates, changes or removes the WireGuard link. Returns the link's namespace, or `None` if
    /// no network is encrypted.
    fn program_wireguard(
        &self,
        change: &RouterChange<'_>,
        state: &MachineState,
    ) -> io::Result<Option<File>> {
        let RouterChange { before, old, new, .. } = change;
        let old_plan = WireguardPlan::new(old.values(), before.networks.settings.as_ref());
        let new_plan = WireguardPlan::new(new.values(), state.networks.settings.as_ref());
        // The state does not record a failure of the link itself. The only sign is that a planned
        // router is missing from the routers that worked.
        let may_have_failed = before.routers.len() < old.len();
        let needs_programming = change.is_repair || may_have_failed || old_plan != new_plan;

        let Some(plan) = new_plan else {
            if needs_programming {
                self.remove_router(WIREGUARD_ID)?;
            }
            return Ok(None);
        };

        let namespace = self.provide_namespace(WIREGUARD_ID)?;
        if needs_programming {
            wireguard::apply(&namespace, &plan, self.machine.private_key()?)?;
        }
        Ok(Some(namespace))
    }

    /// Creates or corrects the links of the entrances that are new or have changed, and of all in a repair. Returns the
    /// errors by the IDs of the networks.
    fn program_entrances(&self, change: &RouterChange<'_>) -> BTreeMap<String, io::Error> {
        let RouterChange { before, old, new, .. } = change;
        let mut errors = BTreeMap::new();
        let Some((ingress_id, ingress)) = new.iter().find(|(_, plan)| plan.settings.is_ingress)
        else {
            return errors;
        };

        for (id, plan) in new {
            let Some(entrance) = plan.entrance else { continue };
            let is_unchanged = old.get(id).is_some_and(|applied| {
                applied.entrance == plan.entrance && applied.settings == plan.settings
            });
            let has_both_routers =
                [id, ingress_id].iter().all(|id| before.routers.contains_key(*id));
            if is_unchanged && has_both_routers && !change.is_repair {
                continue;
            }

            let connect = || {
                let outer = self.provide_namespace(ingress.settings.vxlan_id)?;
                let inner = self.provide_namespace(plan.settings.vxlan_id)?;
                router::connect_entrance(&outer, &inner, &plan.settings, entrance)
            };
            if let Err(error) = connect() {
                errors.insert(id.clone(), error);
            }
        }
        errors
    }

    /// Programs the routers that are new, have changed or have failed, and all routers in a repair.
    /// Records the working routers in `state`, and returns the problems of the failed routers. A
    /// failure of `wireguard` affects only the encrypted networks.
    fn program_routers(
        &self,
        change: &RouterChange<'_>,
        wireguard: &io::Result<Option<File>>,
        state: &mut MachineState,
    ) -> Vec<NetworkProblem> {
        let RouterChange { before, old, new, .. } = change;
        let wireguard_namespace = wireguard.as_ref().ok().and_then(Option::as_ref);
        let wireguard_error = |plan: &RouterPlan| {
            if plan.settings.is_encrypted { wireguard.as_ref().err() } else { None }
        };
        // An encrypted router without WireGuard is compared with the kernel too. That comparison
        // deletes the router's tunnel, which might otherwise send plain text.
        let needs_comparison =
            |plan: &RouterPlan| change.is_repair || wireguard_error(plan).is_some();
        let last_applied = |id: &String| old.get(id).zip(before.routers.get(id).copied());

        let outdated = new.iter().filter(|(id, plan)| {
            needs_comparison(plan) || last_applied(id).is_none_or(|(applied, _)| applied != *plan)
        });
        let apply = |id: &String, plan: &RouterPlan| {
            let namespace = self.provide_namespace(plan.settings.vxlan_id)?;
            router::apply(
                &namespace,
                wireguard_namespace,
                last_applied(id),
                plan,
                needs_comparison(plan),
            )
        };
        let results = in_parallel(outdated.collect(), |(id, plan)| (*id, apply(id, plan)));

        let mut problems = Vec::new();
        state.routers.retain(|id, _| new.contains_key(id));
        for (id, result) in results {
            state.routers.remove(id);
            match result {
                Ok(record) => drop(state.routers.insert(id.clone(), record)),
                Err(error) => {
                    let cause = wireguard_error(&new[id]).unwrap_or(&error);
                    problems.push(problem(id, cause));
                }
            }
        }
        problems
    }
}

/// Takes the entrances of these networks out of the plans. A route through a missing link would fail the ingress router, and
/// with it the ports of all other networks.
fn close_entrances<'i>(plans: &mut RouterPlans, network_ids: impl Iterator<Item = &'i String>) {
    let closed = network_ids.filter_map(|id| plans.get_mut(id)?.entrance.take());
    let routers = BTreeSet::from_iter(closed.map(|entrance| entrance.router_side));

    if let Some(ingress) = plans.values_mut().find(|plan| plan.settings.is_ingress) {
        ingress.behind_entrances.retain(|_, router| !routers.contains(router));
    }
}

/// Programs the host's rules, which guard the tunnels and publish the ports. Returns the problems
/// of ports, and a problem for every network if the rules fail.
fn program_host(change: &RouterChange<'_>, state: &mut MachineState) -> Vec<NetworkProblem> {
    let RouterChange { before, old, new, .. } = change;

    // `guarded` lists the networks that get rules: those whose router works, or has worked before.
    // The VXLAN ID of any other network may belong to another program, whose packets must pass.
    state.guarded.retain(|id| new.contains_key(id) && !state.routers.contains_key(id));
    state.guarded.extend(state.routers.keys().cloned());
    state.guarded.sort();

    // Ports that other programs held may be free by now, so they are wanted and checked again.
    state.taken_ports.clear();
    let published = host_plan(before, old);
    let wanted = host_plan(state, new);
    let mut problems = ports::check(state, &wanted.ports, &published.ports, change.is_repair);

    // Unlike `wanted`, this plan lacks the ports that the check has found taken.
    let plan = host_plan(state, new);
    let applied = host::apply(&published, before.host_generation, &plan, change.is_repair);
    // The generation 0 means that the rules are not in place, so the next call writes them again.
    state.host_generation = applied.unwrap_or_else(|error| {
        problems.extend(new.keys().map(|id| problem(id, &error)));
        0
    });
    problems
}

/// Returns the host's plan for the routers that have worked at least once (`state.guarded`),
/// without the ports that other programs hold.
fn host_plan(state: &MachineState, routers: &RouterPlans) -> HostPlan {
    // 0 means that ports are published on all addresses.
    let address = (state.publish_address != 0).then(|| state.publish_address.into());
    let mut plan = HostPlan::new(state.guarded.iter().filter_map(|id| routers.get(id)), address);

    if let Some(settings) = &state.networks.settings {
        // With machines behind NAT, tunnel packets also come from addresses that no router lists.
        plan.peers.extend(settings.other_sources.iter().copied().map(Ipv4Addr::from));
    }
    for port in state.taken_ports.iter().filter_map(PublishedPort::of) {
        plan.ports.remove(&port);
    }
    plan
}
