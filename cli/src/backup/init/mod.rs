//! `backup init`: gives the cluster a destination, writes the recovery file, and makes the first backup.

mod key_installation;
mod ssh;

use std::{collections::BTreeMap, env, path::PathBuf};

use backup::{Location, Passphrase};
use clap::Args;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use protocol::{
    random::os_random,
    swarm::{BackupKeys, BackupList, BackupPolicy, BackupSet, InitBackupsRequest},
};
use rand::RngExt;
use swarm_client::{Client, Error};

use self::ssh::{KeyState, SshAccess, SshServer};
use super::{
    calls, listing,
    policy::PolicyFlags,
    recovery_files::{self, RecoveryFiles},
    runs,
};
use crate::{connection::Connection, question::Question, text};

const KEY_ID: &str = "AWS_ACCESS_KEY_ID";
const SECRET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
const REGION: &str = "AWS_DEFAULT_REGION";

/// `backup init`.
#[derive(Args)]
#[command(
    after_help = "For SFTP, the cluster gets a key of its own, which is installed through your login. For S3, set \
    AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and AWS_DEFAULT_REGION if the server needs it. Repeat the command to \
    change credentials."
)]
pub(crate) struct InitBackups {
    /// sftp:USER@HOST:FOLDER, sftp://USER@HOST:PORT/FOLDER, s3:HOST/BUCKET, or the absolute path of a folder that all
    /// managers share
    // It is parsed later, because the parser's error would repeat a password in it.
    destination: String,
    /// File to write, with all that is needed to read the backups
    #[arg(long, value_name = "FILE", default_value = "recovery.json")]
    recovery_file: PathBuf,
    /// File with the passphrase that encrypts the backups [default: a random passphrase]
    #[arg(long, value_name = "PATH")]
    passphrase_file: Option<PathBuf>,
    /// Do not ask before the cluster leaves the snapshots at its present destination behind
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    policy: PolicyFlags,
}

pub(super) async fn run(flags: InitBackups, connection: &Connection) -> Result<(), Error> {
    let given =
        flags.destination.parse::<Location>().map_err(|error| Error::usage(error.to_string()))?;
    let chosen_passphrase = flags.passphrase_file.as_deref().map(Passphrase::read).transpose();
    let chosen_passphrase = chosen_passphrase.map_err(|error| Error::Failed(error.to_string()))?;
    if flags.recovery_file.as_os_str() == "-" {
        return Err(Error::usage("--recovery-file must name a file"));
    }

    let mut client = connection.open().await?;
    let cluster = client.until_answered(async |client| client.cluster("default").await).await?;
    let files = RecoveryFiles::read(&flags.recovery_file, &cluster.id)?;
    let of_cluster = calls::keys(&mut client).await?;
    let list = calls::list(&mut client, None).await?;
    let policy = changed_policy(&list, &flags.policy)?;

    let server = match &given {
        Location::Sftp(location) => Some(SshServer::resolve(location).await?),
        Location::Folder(_) | Location::S3(_) => None,
    };
    let destination = server.as_ref().map_or(given, SshServer::destination);
    files.check_destination(&destination)?;

    let earlier =
        Vec::from_iter([&of_cluster, &files.present, &files.pending].into_iter().flatten());
    let mut keys = BackupKeys {
        destination: destination.to_string(),
        passphrase: passphrase(chosen_passphrase.as_ref(), of_cluster.as_ref(), &earlier)?,
        ..Default::default()
    };
    files.check_passphrase(&keys.passphrase)?;

    if let Location::S3(_) = destination {
        let known = earlier.iter().find(|keys| recovery_files::is_for(keys, &destination));
        keys.variables =
            s3_variables(|name| env::var(name).ok(), known.copied())?.into_iter().collect();
    }
    if leaves_snapshots_behind(&list, &keys.destination) {
        confirm_change(&list.destination, flags.yes).await?;
    }
    let access = match &server {
        Some(server) => Some(Box::pin(server.grant_access(&mut keys, &earlier, &files)).await?),
        None => None,
    };

    files.prepare(&keys)?;
    send_keys(&mut client, &keys, policy, access.as_ref()).await?;
    files.commit(&keys)?;
    text::print(&listing::settings_page(&calls::list(&mut client, None).await?))?;

    text::report_line(format!("wrote {}; making the first backup", flags.recovery_file.display()));
    let outcome = runs::run(&mut client, None).await;
    text::print_line(recovery_files::advice(&flags.recovery_file))?;
    outcome
}

/// Whether the cluster has snapshots at another destination. Like the leader, it compares the destinations as texts.
fn leaves_snapshots_behind(list: &BackupList, destination: &str) -> bool {
    let has_snapshots = |set: &BackupSet| {
        set.items.iter().any(|item| item.saved_at > 0) || !set.ended_items.is_empty()
    };

    list.destination != destination && list.sets.iter().any(has_snapshots)
}

async fn confirm_change(present: &str, has_agreed: bool) -> Result<(), Error> {
    text::report_line(format!(
        "The cluster has snapshots at {present}. With another destination, it forgets them and can \
         no longer restore them, unless you have first copied all files there. They are not deleted."
    ));

    if has_agreed {
        return Ok(());
    }
    let text = "Change the destination?";
    Question { text, refusal: "nothing was changed", remedy: "add --yes" }.ask().await
}

/// Returns the policy to store, or `None` if the present one stays.
fn changed_policy(list: &BackupList, flags: &PolicyFlags) -> Result<Option<BackupPolicy>, Error> {
    let policy = if list.destination.is_empty() {
        let time_zone = local_zone_name().unwrap_or_default();
        BackupPolicy { time_zone, ..BackupPolicy::standard() }
    } else if flags.is_empty() {
        return Ok(None);
    } else {
        list.policy.clone().unwrap_or_default()
    };
    flags.applied_to(policy).map(Some)
}

/// Returns the name of the time zone of this machine, if the leader will know it.
fn local_zone_name() -> Option<String> {
    let name = TimeZone::system().iana_name()?.to_owned();

    TimeZoneDatabase::bundled().get(&name).is_ok().then_some(name)
}

/// Returns the passphrase that the user has chosen, or else that of the first `earlier` keys, or else a new one.
fn passphrase(
    chosen: Option<&Passphrase>,
    of_cluster: Option<&BackupKeys>,
    earlier: &[&BackupKeys],
) -> Result<String, Error> {
    let Some(chosen) = chosen.map(Passphrase::expose) else {
        let random = || hex::encode(os_random().random::<[u8; 24]>());
        return Ok(earlier.first().map_or_else(random, |keys| keys.passphrase.clone()));
    };

    if of_cluster.is_some_and(|keys| keys.passphrase != chosen) {
        return Err(Error::Failed(
            "the backups of this cluster have another passphrase, which cannot change: leave out \
             --passphrase-file"
                .to_owned(),
        ));
    }
    Ok(chosen.to_owned())
}

/// Returns the credentials in the environment. Without any, those that are `known` for the destination stay.
fn s3_variables(
    environment: impl Fn(&str) -> Option<String>,
    known: Option<&BackupKeys>,
) -> Result<BTreeMap<String, String>, Error> {
    // A file of variables from Windows leaves a carriage return in each value.
    let variable =
        |name: &str| Some(environment(name)?.trim().to_owned()).filter(|value| !value.is_empty());

    let mut variables: BTreeMap<_, _> = match (variable(KEY_ID), variable(SECRET_KEY), known) {
        (Some(_), Some(_), _) if variable("AWS_SESSION_TOKEN").is_some() => {
            return Err(Error::Failed(
                "credentials with AWS_SESSION_TOKEN expire, and the backups would end: use a lasting \
                 access key, and unset that variable"
                    .to_owned(),
            ));
        }
        (Some(id), Some(secret), _) => {
            [(KEY_ID.to_owned(), id), (SECRET_KEY.to_owned(), secret)].into()
        }
        (None, None, Some(known)) => known.variables.clone().into_iter().collect(),
        _ => {
            return Err(Error::Failed(format!(
                "S3 needs an access key: export {KEY_ID} and {SECRET_KEY}, and repeat the command"
            )));
        }
    };

    let known_region = || known?.variables.get(REGION).cloned();
    if let Some(region) = variable(REGION).or_else(|| variable("AWS_REGION")).or_else(known_region)
    {
        variables.insert(REGION.to_owned(), region);
    }
    Ok(variables)
}

/// Lets the leader check the destination, and store it.
async fn send_keys(
    client: &mut Client,
    keys: &BackupKeys,
    policy: Option<BackupPolicy>,
    access: Option<&SshAccess>,
) -> Result<(), Error> {
    if let Some(access @ SshAccess { state: KeyState::Missing(cause), .. }) = access {
        return Err(access.request_installation(cause));
    }

    // A login may have waited for the user for so long that the connection has ended.
    calls::list(client, None).await?;
    text::report_line(format!("checking {}", keys.destination));

    let request = InitBackupsRequest { keys: Some(keys.clone()), policy, ..Default::default() };
    match (calls::answer(calls::backups(client).init_backups(request).await), access) {
        (Ok(_), _) => Ok(()),
        (Err(error), Some(access)) if access.state != KeyState::Accepted => {
            Err(access.request_installation(&error.to_string()))
        }
        (Err(error), _) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use protocol::swarm::BackupItem;

    use super::*;

    #[test]
    fn only_another_destination_leaves_snapshots_behind() {
        let saved_at = |saved_at| {
            let items = vec![BackupItem { saved_at, ..Default::default() }];
            let sets = vec![BackupSet { items, ..Default::default() }];
            BackupList { destination: "/first".into(), sets, ..Default::default() }
        };

        assert!(leaves_snapshots_behind(&saved_at(100), "/second"));
        assert!(!leaves_snapshots_behind(&saved_at(100), "/first"));
        assert!(!leaves_snapshots_behind(&saved_at(0), "/second"));
    }

    fn variables(set: &[(&str, &str)], known: Option<&BackupKeys>) -> Result<Vec<String>, Error> {
        let environment =
            |wanted: &str| Some(set.iter().find(|(name, _)| *name == wanted)?.1.to_owned());

        Ok(s3_variables(environment, known)?.into_values().collect())
    }

    #[test]
    fn s3_needs_a_whole_lasting_key() {
        let key = [(KEY_ID, "id\r"), (SECRET_KEY, "secret"), ("AWS_REGION", "north")];

        assert_eq!(variables(&key, None).unwrap(), ["id", "north", "secret"]);
        assert!(variables(&key[..1], None).is_err());
        assert!(variables(&[], None).is_err());
        assert!(variables(&[key[0], key[1], ("AWS_SESSION_TOKEN", "token")], None).is_err());
    }

    #[test]
    fn known_s3_credentials_stay_until_others_are_set() {
        let known = [(KEY_ID, "old"), (REGION, "north"), (SECRET_KEY, "old")];
        let known = BackupKeys {
            variables: known.into_iter().map(|(name, value)| (name.into(), value.into())).collect(),
            ..Default::default()
        };

        assert_eq!(variables(&[], Some(&known)).unwrap(), ["old", "north", "old"]);
        assert_eq!(
            variables(&[(KEY_ID, "new"), (SECRET_KEY, "new")], Some(&known)).unwrap(),
            ["new", "north", "new"]
        );
    }

    #[test]
    fn passphrase_of_a_cluster_never_changes() {
        let keys = BackupKeys { passphrase: "first".into(), ..Default::default() };
        let other = Passphrase::parse(b"second").unwrap();

        assert_eq!(passphrase(None, Some(&keys), &[&keys]).unwrap(), "first");
        assert!(passphrase(Some(&other), Some(&keys), &[&keys]).is_err());
        assert_ne!(passphrase(None, None, &[]).unwrap(), passphrase(None, None, &[]).unwrap());
    }
}
