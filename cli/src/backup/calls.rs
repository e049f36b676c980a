//! The calls about the backups that a cluster makes by itself. Those that only read survive a change of the leader.

use std::time::Duration;

use protocol::swarm::{
    BackupKeys, BackupList, BackupSet, GetBackupKeysRequest, ListBackupsRequest,
    ListOldSnapshotsRequest, OldSnapshot, cluster_backups_client::ClusterBackupsClient,
};
use swarm_client::{Client, Error, connect::ANSWER_BYTES_MAX};
use tokio::time::timeout;
use tonic::{Code, Response, Status, transport::Channel};

/// How often a command asks for the progress of a backup or a restore.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// How long a call may take that reads only the store. A leader that hangs would otherwise hold it for ever.
const READ_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn backups(client: &Client) -> ClusterBackupsClient<Channel> {
    ClusterBackupsClient::new(client.channel.clone()).max_decoding_message_size(ANSWER_BYTES_MAX)
}

pub(super) fn answer<T>(outcome: Result<Response<T>, Status>) -> Result<T, Error> {
    outcome.map(Response::into_inner).map_err(|status| Error::of_call("scheduled backups", status))
}

/// Waits for a call that reads only the store. Silence counts as a lost connection.
pub(super) async fn prompt_answer<T>(
    call: impl Future<Output = Result<Response<T>, Status>>,
) -> Result<T, Error> {
    let outcome = timeout(READ_TIMEOUT, call).await;

    answer(outcome.map_err(|_| Error::Connection("the leader does not answer".to_owned()))?)
}

/// Returns the settings and the sets, with the snapshots of one repository if that is given.
pub(crate) async fn list(
    client: &mut Client,
    repository: Option<&str>,
) -> Result<BackupList, Error> {
    let request = ListBackupsRequest { snapshots_of: repository.unwrap_or_default().to_owned() };
    let call = async |client: &mut Client| {
        prompt_answer(backups(client).list_backups(request.clone())).await
    };

    Box::pin(client.until_answered(call)).await
}

/// Returns `None` if the cluster has no destination.
pub(crate) async fn keys(client: &mut Client) -> Result<Option<BackupKeys>, Error> {
    let call = async |client: &mut Client| {
        prompt_answer(backups(client).get_backup_keys(GetBackupKeysRequest {})).await
    };

    match Box::pin(client.until_answered(call)).await {
        Err(error) if error.has_code(Code::NotFound) => Ok(None),
        keys => keys.map(Some),
    }
}

/// Lists the snapshots of release 0.6, the newest first. The leader asks the destination for them.
pub(super) async fn old_snapshots(client: &Client) -> Result<Vec<OldSnapshot>, Error> {
    Ok(answer(backups(client).list_old_snapshots(ListOldSnapshotsRequest {}).await)?.snapshots)
}

pub(super) fn no_destination() -> Error {
    Error::Failed(
        "the cluster makes no backups: give it a destination with `swarmctl backup init DESTINATION`"
            .to_owned(),
    )
}

/// Finds a set by the name of its repository, or else by that of its project, service or volume.
pub(super) fn find_set<'l>(list: &'l BackupList, name: &str) -> Result<&'l BackupSet, Error> {
    if let Some(set) = list.sets.iter().find(|set| set.repository() == name) {
        return Ok(set);
    }

    let named = Vec::from_iter(list.sets.iter().filter(|set| set.name == name));
    if let [set] = named[..] {
        return Ok(set);
    }

    let (fault, choices) = if named.is_empty() {
        ("there are no backups of", Vec::from_iter(&list.sets))
    } else {
        ("several backups have the name", named)
    };
    let choices = Vec::from_iter(choices.into_iter().map(BackupSet::repository)).join(", ");
    Err(Error::Failed(format!("{fault} {name}: name one of {choices}")))
}

#[cfg(test)]
mod tests {
    use protocol::swarm::backup_set::Kind;

    use super::*;

    #[test]
    fn name_of_two_sets_selects_neither() {
        let set = |kind: Kind, name: &str| BackupSet {
            kind: kind.into(),
            name: name.into(),
            ..Default::default()
        };
        let sets = vec![set(Kind::Project, "a"), set(Kind::Volume, "a"), set(Kind::Service, "b")];
        let list = BackupList { sets, ..Default::default() };

        assert_eq!(find_set(&list, "b").unwrap().repository(), "service-b");
        assert_eq!(find_set(&list, "volume-a").unwrap().repository(), "volume-a");
        assert_eq!(
            find_set(&list, "a").unwrap_err().to_string(),
            "several backups have the name a: name one of project-a, volume-a"
        );
    }
}
