//! The routes of a cluster, their changes on the wire, and the task for a connection.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use protocol::{
    id::TaskId,
    swarm::{RouteChange, RouteUpdate},
};

/// The routes by published TCP port.
pub type RouteTable = BTreeMap<u16, Route>;

/// Where the connections to one published port go.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// Whether the nodes share a machine, on which a task may listen on the published port itself.
    pub is_contested: bool,
    /// The running tasks, each with the relay of its node.
    pub tasks: BTreeMap<TaskId, SocketAddr>,
}

impl Route {
    /// Selects the task for connection number `turn`, among those that it has not `tried`. Tasks
    /// behind an unreachable relay come last.
    pub fn select(
        &self,
        turn: usize,
        tried: &BTreeSet<TaskId>,
        is_unreachable: impl Fn(&SocketAddr) -> bool,
    ) -> Option<(TaskId, SocketAddr)> {
        let untried = self.tasks.iter().filter(|(task, _)| !tried.contains(*task));
        let reachable = untried.clone().filter(|(_, relay)| !is_unreachable(relay));
        let (task, relay) = rotated(reachable, turn).or_else(|| rotated(untried, turn))?;
        Some((task.clone(), *relay))
    }
}

fn rotated<T>(mut items: impl Iterator<Item = T> + Clone, turn: usize) -> Option<T> {
    let position = turn.checked_rem(items.clone().count())?;
    items.nth(position)
}

/// Returns the update that turns `before` into `after`.
pub fn difference(before: &RouteTable, after: &RouteTable) -> RouteUpdate {
    let removed = before.keys().filter(|port| !after.contains_key(port));
    let changed = after.iter().filter(|(port, route)| before.get(port) != Some(route));
    let none = Route::default();
    let routes = changed.map(|(port, route)| {
        let known = &before.get(port).unwrap_or(&none).tasks;
        let new = route.tasks.iter().filter(|(task, relay)| known.get(*task) != Some(relay));
        let gone = known.keys().filter(|task| !route.tasks.contains_key(*task));
        let change = RouteChange {
            is_contested: route.is_contested,
            tasks: new.map(|(task, relay)| (task.to_string(), relay.to_string())).collect(),
            removed_tasks: gone.map(TaskId::to_string).collect(),
        };
        (u32::from(*port), change)
    });
    RouteUpdate {
        routes: routes.collect(),
        removed_ports: removed.map(|port| u32::from(*port)).collect(),
        ..RouteUpdate::default()
    }
}

/// Applies an update of the leader. Invalid ports and addresses are left out.
pub fn apply_update(table: &mut RouteTable, update: RouteUpdate) {
    if update.complete {
        table.clear();
    }
    let leader: IpAddr = update.leader_ip.parse().unwrap_or(Ipv4Addr::LOCALHOST.into());
    let valid = |port: u32| u16::try_from(port).ok().filter(|port| *port != 0);
    for port in update.removed_ports.into_iter().filter_map(valid) {
        table.remove(&port);
    }
    for (port, change) in update.routes {
        let Some(port) = valid(port) else { continue };
        let route = table.entry(port).or_default();
        route.is_contested = change.is_contested;
        for task in change.removed_tasks {
            route.tasks.remove(&TaskId::from(task));
        }
        for (task, relay) in change.tasks {
            let Ok(mut relay) = relay.parse::<SocketAddr>() else { continue };
            if relay.ip().is_unspecified() {
                relay.set_ip(leader);
            }
            route.tasks.insert(task.into(), relay);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn update_gets_the_ip_of_the_leader_and_loses_invalid_parts() {
        let tasks = [("a", "0.0.0.0:1"), ("b", "nowhere")];
        let tasks = tasks.map(|(id, relay)| (id.to_owned(), relay.to_owned())).into();
        let change = RouteChange { tasks, ..RouteChange::default() };
        let update = RouteUpdate {
            complete: true,
            routes: [0, 80, 70_000].map(|port| (port, change.clone())).into(),
            leader_ip: "10.0.0.9".to_owned(),
            ..RouteUpdate::default()
        };
        let mut table = RouteTable::from([(81, Route::default())]);
        apply_update(&mut table, update);
        let tasks = [("a".into(), "10.0.0.9:1".parse().unwrap())].into();
        assert_eq!(table, [(80, Route { is_contested: false, tasks })].into());
    }
}
