//! `node upgrade`: installs a newer `swarmd` on all nodes over SSH, one at a time.

use std::path::PathBuf;

use clap::Args;
use protocol::{
    release::{NodeProgram, Release, ReleaseAge},
    swarm::{
        ListLocalVolumesRequest, UnlockManagerRequest, local_node_client::LocalNodeClient,
        local_volumes_client::LocalVolumesClient,
    },
    unlock_key::UnlockKey,
    wire::{GetUnlockKeyRequest, Node, NodeDescription},
};
use swarm_client::{
    Client, Error,
    object::{listed, node::name},
    ssh::SshDestination,
};

use super::{
    formation::{self, is_meant_to_manage},
    majority::await_majority_without,
    package::Package,
    saved_state,
    server::{Server, on_all},
};
use crate::{connection::Connection, text};

/// The first release that has `node upgrade`. It also runs beside all releases before it.
const FIRST_WITH_UPGRADE: &str = "0.6.0";

#[derive(Args)]
#[command(after_help = "Example:\n  swarmctl node upgrade --package swarmd_0.7.0_amd64.deb")]
pub(crate) struct UpgradeNodes {
    /// Servers of all nodes, as for `node add` [default: those of the context]
    #[arg(value_name = "SERVER")]
    servers: Vec<SshDestination>,
    /// The .deb or .tar.gz file to install [default: the swarmd beside this swarmctl]
    #[arg(long, value_name = "FILE")]
    package: Option<PathBuf>,
}

/// A node with its server.
struct Member<'s> {
    server: &'s Server,
    node: Node,
}

impl Member<'_> {
    /// Returns the release that the node has reported, or else the installed one.
    fn release(&self) -> Release {
        reported_release(&self.node).unwrap_or_else(|| release_in(self.server.installed_version()))
    }
}

/// Reads a text such as `swarmd 0.6.0 (6b90c7a)`.
fn release_in(version: &str) -> Release {
    Release::of(version.split_whitespace().nth(1).unwrap_or_default())
}

fn reported_release(node: &Node) -> Option<Release> {
    node.description.as_ref().map(NodeDescription::release)
}

pub(crate) async fn run(flags: UpgradeNodes, connection: &Connection) -> Result<(), Error> {
    let package = Package::find(flags.package.as_deref())?;
    let client = &mut connection.open().await?;

    let mut destinations = flags.servers;
    if destinations.is_empty() {
        destinations = connection.selection()?.ssh_servers()?;
    }
    let servers = Server::describe_all(&destinations).await.map_err(|error| {
        Error::Failed(format!("{error}; to leave out a retired server, name all the others"))
    })?;
    let members = members_in_order(formation::read_nodes(client).await?, &servers)?;
    for member in &members {
        member.server.check_fits(&package)?;
    }

    let outcome = Box::pin(upgrade_all(client, connection, &members, &package)).await;
    on_all(members.iter().map(|member| member.server.run(&["unstage"]))).await.ok();
    outcome
}

/// Returns the nodes that run `swarmd`: first the followers, then the leader, and then the workers.
fn members_in_order(mut nodes: Vec<Node>, servers: &[Server]) -> Result<Vec<Member<'_>>, Error> {
    nodes.retain(|node| node.program() != NodeProgram::Docker);
    nodes.sort_by_key(|node| {
        let is_leader = node.manager_status.as_ref().is_some_and(|status| status.leader);
        (!is_meant_to_manage(node), is_leader)
    });

    let mut members = Vec::new();
    let mut unknown = Vec::new();
    for node in nodes {
        match servers.iter().find(|server| server.node_id.as_ref() == Some(&node.id)) {
            Some(server) => members.push(Member { server, node }),
            None => unknown.push(name(&node).to_owned()),
        }
    }

    if !unknown.is_empty() {
        return Err(Error::Failed(format!(
            "no server is known for {}: name the servers of all nodes, as in `swarmctl node upgrade \
             root@HOST...`",
            listed(unknown.iter().map(String::as_str).collect())
        )));
    }
    Ok(members)
}

async fn upgrade_all(
    client: &mut Client,
    connection: &Connection,
    members: &[Member<'_>],
    package: &Package,
) -> Result<(), Error> {
    let versions = on_all(members.iter().map(|member| member.server.stage(package))).await?;
    let Some(version) = versions.first() else { return Ok(()) };

    let release = release_in(version);
    for member in members {
        check_step(member.release(), release).map_err(|problem| member.server.error(problem))?;
    }

    on_all(members.iter().map(|member| member.server.install_backup_programs())).await.map_err(
        |error| {
            Error::Failed(format!(
                "{error}; no node was upgraded: install restic and rclone there by hand"
            ))
        },
    )?;

    let managers = members.iter().filter(|member| is_meant_to_manage(&member.node));
    let manager_releases = Vec::from_iter(managers.map(Member::release));
    if is_first_step_to(release, &manager_releases) {
        saved_state::check_idle(client).await?;
        saved_state::save(connection, release).await?;
    }

    let unlock_key = read_unlock_key(client).await?;
    for (position, member) in members.iter().enumerate() {
        let is_current = member.server.installed_version() == version
            && !member.server.needs_restart()
            && reported_release(&member.node) == Some(release);

        let outcome = if is_current && formation::is_working(&member.node) {
            Box::pin(confirm_current(member, version)).await
        } else {
            Box::pin(upgrade_one(client, member, version, unlock_key.as_deref())).await
        };

        let nodes_left = members.len() - position - 1;
        outcome.map_err(|error| with_nodes_left(error, nodes_left))?;
    }

    for member in members.iter().filter(|member| member.server.has_old_backup_timer()) {
        member.server.report(
            "its nightly backup goes on until the cluster makes its own, which `swarmctl cluster \
             status` shows. Then run `swarmctl backup recovery-file FILE`, and keep that file \
             outside the cluster",
        );
    }
    text::print_line(format!("All nodes run {version}."))
}

/// Whether no manager runs the new release yet. Once one does, only the rest of the upgrade opens all commands again, so nothing
/// may delay a repeated command. If all managers run Docker, nothing is migrated, and none could export the state.
fn is_first_step_to(release: Release, manager_releases: &[Release]) -> bool {
    let is_older = |present: &Release| present.age_for(release) != ReleaseAge::Current;

    !manager_releases.is_empty() && manager_releases.iter().all(is_older)
}

/// Fails unless a node can go from one release to another while its cluster runs.
fn check_step(present: Release, wanted: Release) -> Result<(), String> {
    if present > wanted {
        return Err(format!(
            "it runs a newer release than {wanted}, and a downgrade can make its state unreadable"
        ));
    }

    if present.age_for(wanted) == ReleaseAge::Retired {
        let next = present.next().max(Release::of(FIRST_WITH_UPGRADE));
        return Err(format!(
            "no node was upgraded, because its release {present} cannot run beside {wanted}: first \
             upgrade to {next} with the swarmctl of that release, or stop swarmd on all nodes, \
             install {wanted} there, and start them again"
        ));
    }
    Ok(())
}

/// Adds to the failure of one node how many others the command has not reached.
fn with_nodes_left(error: Error, nodes_left: usize) -> Error {
    match nodes_left {
        0 => error,
        1 => Error::Failed(format!("{error}; 1 further node was not upgraded")),
        _ => Error::Failed(format!("{error}; {nodes_left} further nodes were not upgraded")),
    }
}

/// Returns the key with which restarted managers must be unlocked, if they must.
async fn read_unlock_key(client: &mut Client) -> Result<Option<String>, Error> {
    let answer = client.authority.get_unlock_key(GetUnlockKeyRequest {}).await?.into_inner();
    let bytes = answer.unlock_key[..].try_into().ok();

    Ok(bytes.map(|bytes| UnlockKey(bytes).to_string()))
}

/// Checks a node that needs no restart, because an earlier command may have failed at that check.
async fn confirm_current(Member { server, node }: &Member<'_>, version: &str) -> Result<(), Error> {
    if is_meant_to_manage(node) {
        await_contact_with_leader(server).await?;
    }

    server.report(format!("has {version}"));
    Ok(())
}

async fn upgrade_one(
    client: &mut Client,
    Member { server, node }: &Member<'_>,
    version: &str,
    unlock_key: Option<&str>,
) -> Result<(), Error> {
    let read_nodes = async || formation::read_nodes(client).await;
    if is_meant_to_manage(node) && !await_majority_without(&node.id, read_nodes).await? {
        return Err(server.error(
            "the other managers would have no majority during its restart: bring back those that \
             are unreachable, or with two managers, promote a third or demote one",
        ));
    }

    server.report(format!("installing {version}"));
    server.run(&["activate"]).await?;
    if let Some(key) = unlock_key.filter(|_| is_meant_to_manage(node)) {
        unlock(server, key).await?;
    }

    let release = release_in(version);
    let is_back =
        async |client: &mut Client, node: &Node| is_back_with_release(client, node, release).await;
    formation::await_node(client, server, &node.id, is_back).await?;
    if is_meant_to_manage(node) {
        await_contact_with_leader(server).await?;
    }

    server.report("is back");
    Ok(())
}

/// Unlocks a restarted manager, unless a key file of its own has done that.
async fn unlock(server: &Server, key: &str) -> Result<(), Error> {
    let mut own_client = formation::connect(server).await?;
    let is_locked =
        own_client.all_nodes().await.is_err_and(|error| error.to_string().contains("locked"));
    if !is_locked {
        return Ok(());
    }

    server.report("unlocking");
    let request = UnlockManagerRequest { unlock_key: key.to_owned() };
    let answer = LocalNodeClient::new(own_client.channel).unlock_manager(request).await;
    answer.map(drop).map_err(|status| server.error(status.message()))
}

/// Whether a restarted node works again, and runs this release.
async fn is_back_with_release(client: &Client, node: &Node, release: Release) -> bool {
    reported_release(node) == Some(release)
        && formation::is_working(node)
        && answers_leader(client, node).await
}

/// Whether the daemon of a node answers a question of the leader. Its stored status may be from before its restart.
async fn answers_leader(client: &Client, node: &Node) -> bool {
    let request = ListLocalVolumesRequest {
        node_id: node.id.clone(),
        only_names: true,
        ..Default::default()
    };
    let answer = LocalVolumesClient::new(client.channel.clone()).list_local_volumes(request).await;

    answer.is_ok_and(|listing| listing.get_ref().has_all_answers())
}

/// Waits until an upgraded manager takes part in raft. A manager can forward a call only after it has
/// heard from the leader. Being listed as reachable does not prove that, because the status can stem
/// from the last message of the old process.
async fn await_contact_with_leader(server: &Server) -> Result<(), Error> {
    let mut own_client = formation::connect(server).await.map_err(|error| {
        server.error(format!(
            "it has the new version, but cannot be checked ({error}): repeat this command when \
             you can log in"
        ))
    })?;

    match formation::read_cluster(&mut own_client).await {
        Ok(_) => Ok(()),
        Err(error) => Err(server.error(format!(
            "it has the new version, but does not reach the leader ({error}): read `journalctl \
             -u swarmd` there, and repeat this command"
        ))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn refusal(present: &str, wanted: &str) -> Option<String> {
        check_step(Release::of(present), Release::of(wanted)).err()
    }

    #[test]
    fn release_is_read_from_the_version_of_a_program() {
        assert_eq!(release_in("swarmd 0.6.0 (6b90c7a)"), Release::of("0.6.0"));
        assert_eq!(release_in(""), Release::default());
    }

    #[test]
    fn node_may_go_to_its_own_release_or_the_next() {
        for wanted in ["0.9.1", "0.9.2", "0.10.3"] {
            assert_eq!(refusal("0.9.1", wanted), None, "{wanted}");
        }
    }

    #[test]
    fn state_is_saved_only_before_the_first_manager_gets_a_new_release() {
        let [old, new, patch] = ["0.6.0", "0.7.0", "0.7.1"].map(Release::of);

        assert!(is_first_step_to(new, &[old, old]));
        assert!(!is_first_step_to(new, &[new, old]));
        assert!(!is_first_step_to(patch, &[new]));
        assert!(!is_first_step_to(new, &[]), "all managers run Docker");
    }

    #[test]
    fn downgrade_is_refused() {
        assert!(refusal("0.10.0", "0.9.1").unwrap().contains("downgrade"));
    }

    #[test]
    fn jump_is_refused_with_both_ways_to_do_it() {
        for (present, next) in [("0.7.2", "0.8.0"), ("0.5.0", "0.6.0"), ("0.3.0", "0.6.0")] {
            let text = refusal(present, "0.9.0").unwrap();

            assert!(text.contains(&format!("first upgrade to {next} with")), "{text}");
            assert!(text.contains("stop swarmd on all nodes"), "{text}");
        }
    }

    #[test]
    fn failure_counts_the_nodes_that_were_not_reached() {
        let message = |nodes_left| {
            let failure = Error::Failed("a: it is not ready".to_owned());
            with_nodes_left(failure, nodes_left).to_string()
        };

        assert_eq!(message(0), "a: it is not ready");
        assert_eq!(message(1), "a: it is not ready; 1 further node was not upgraded");
        assert_eq!(message(2), "a: it is not ready; 2 further nodes were not upgraded");
    }
}
