//! Prepares the upgrade to a new release, whose migration of the store cannot be undone.

use std::{
    fs::{self, Permissions},
    io::{self, Write},
    os::unix::fs::PermissionsExt,
    path::Path,
};

use protocol::random::os_random;
use protocol::{
    id::Id,
    release::Release,
    state::State,
    swarm::{Stack, VolumeMove, stack_revision},
    wire::Resource,
};
use swarm_client::{Client, Error, context::file_beside, error::reason};
use tempfile::TempDir;

use crate::{backup, connection::Connection, text, user_state};

/// Fails while a rollout or a move is unfinished, because the mixed cluster would refuse the commands that repair it.
pub(super) async fn check_idle(client: &Client) -> Result<(), Error> {
    let resources = backup::read_resources(client).await?;

    match describe_unfinished(&resources) {
        Some(unfinished) => Err(Error::Failed(format!(
            "no node was upgraded, because {unfinished} is unfinished: repeat this command when it \
             has ended"
        ))),
        None => Ok(()),
    }
}

/// Names a rollout or a move that is in progress.
fn describe_unfinished(resources: &[Resource]) -> Option<String> {
    let is_rolling_out = |stack: &Stack| {
        let newest = stack.revisions.first();
        newest.is_some_and(|revision| revision.state() == stack_revision::State::RollingOut)
    };
    if let Some(stack) = states_in::<Stack>(resources).find(is_rolling_out) {
        return Some(format!("the rollout of {}", stack.name));
    }

    let open = states_in::<VolumeMove>(resources).find(VolumeMove::is_open)?;
    Some(format!("the move of volume {}", open.name))
}

fn states_in<T: State>(resources: &[Resource]) -> impl Iterator<Item = T> {
    let of_kind = resources.iter().filter(|resource| resource.kind == T::KIND);
    of_kind.filter_map(|resource| T::decode(&*resource.payload.as_ref()?.value).ok())
}

/// Writes a backup of the managers' state and its passphrase into a new private folder, and prints where they are.
pub(super) async fn save(connection: &Connection, new_release: Release) -> Result<(), Error> {
    let failed = |cause: String| {
        Error::Failed(format!("no node was upgraded, because the state cannot be saved: {cause}"))
    };
    let parent = user_state::folder().ok_or_else(|| failed("HOME is not set".to_owned()))?;
    let unwritable =
        |error: io::Error| failed(format!("cannot write {}: {}", parent.display(), reason(&error)));

    let folder = create_folder(&parent, new_release).map_err(unwritable)?;
    let passphrase_file = folder.path().join("passphrase");
    write_passphrase(&passphrase_file).map_err(unwritable)?;

    let file = folder.path().join("state.backup");
    let written = backup::write_state(&file, &passphrase_file, connection).await;
    written.map_err(|error| failed(error.to_string()))?;

    text::print_line(format!(
        "Saved the state of the cluster and its passphrase in {}. Delete this folder when the \
         upgrade has proved good.",
        folder.keep().display()
    ))
}

/// Creates a folder that is deleted again unless the caller keeps it.
fn create_folder(parent: &Path, new_release: Release) -> io::Result<TempDir> {
    fs::create_dir_all(parent)?;

    tempfile::Builder::new()
        .prefix(&format!("before-{new_release}-"))
        .permissions(Permissions::from_mode(0o700))
        .tempdir_in(parent)
}

fn write_passphrase(path: &Path) -> io::Result<()> {
    let mut file = file_beside(path)?;
    writeln!(file, "{}", Id::random(&mut os_random()))?;
    file.as_file().sync_all()?;

    file.persist(path)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use prost_types::Any;
    use protocol::swarm::{StackRevision, volume_move::Phase};

    use super::*;

    fn resource<T: State>(value: &T) -> Resource {
        let payload = Some(Any { value: value.encode_to_vec(), ..Default::default() });
        Resource { kind: T::KIND.into(), payload, ..Default::default() }
    }

    fn stack_in(state: stack_revision::State) -> Resource {
        let revisions = vec![StackRevision { state: state.into(), ..Default::default() }];
        resource(&Stack { name: "shop".into(), revisions, ..Default::default() })
    }

    fn move_in(phase: Phase) -> Resource {
        resource(&VolumeMove { name: "data".into(), phase: phase.into(), ..Default::default() })
    }

    #[test]
    fn unfinished_rollout_or_move_is_named() {
        let rollout = describe_unfinished(&[stack_in(stack_revision::State::RollingOut)]);
        assert_eq!(rollout.as_deref(), Some("the rollout of shop"));

        let open_move = describe_unfinished(&[move_in(Phase::Copying)]);
        assert_eq!(open_move.as_deref(), Some("the move of volume data"));
    }

    #[test]
    fn failed_rollout_or_move_delays_no_upgrade() {
        let ended = [stack_in(stack_revision::State::Failed), move_in(Phase::Failed)];

        assert_eq!(describe_unfinished(&ended), None);
    }
}
