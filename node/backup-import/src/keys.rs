//! The repository of the script as a destination, with its credentials and its passphrase.

use std::{collections::BTreeMap, path::Path};

use backup::{Location, Passphrase};
use protocol::swarm::BackupKeys;
use tokio::fs;

use crate::{obstacle::Obstacle, settings::Settings, ssh::SshLogin};

const S3_CREDENTIALS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const S3_REGION: &str = "AWS_DEFAULT_REGION";

/// Where the script stores its snapshots.
pub(crate) struct OldRepository {
    /// As the settings name it.
    named: Location,
    login: Option<SshLogin>,
}

impl OldRepository {
    pub(crate) async fn find(settings: &Settings) -> Result<Self, Obstacle> {
        let text = settings.value("RESTIC_REPOSITORY").unwrap_or_default();
        let named: Location = text.parse().map_err(|_| {
            Obstacle::needs_init("its repository is neither on SFTP, nor on S3, nor in a folder")
        })?;

        let login = match &named {
            Location::Sftp(sftp) => {
                Some(SshLogin::resolve(sftp, settings.value("HOME").unwrap_or("/root")).await?)
            }
            Location::Folder(_) | Location::S3(_) => None,
        };
        Ok(Self { named, login })
    }

    /// Returns the location as any manager can reach it.
    fn location(&self) -> Location {
        match &self.login {
            Some(login) => Location::Sftp(login.location.clone()),
            None => self.named.clone(),
        }
    }

    pub(crate) fn is_at(&self, destination: &str) -> bool {
        destination
            .parse()
            .is_ok_and(|location| self.named == location || self.location() == location)
    }

    /// Returns the keys to try. There are several if root has several SSH keys.
    pub(crate) async fn candidate_keys(
        &self,
        settings: &Settings,
        managers: usize,
    ) -> Result<Vec<BackupKeys>, Obstacle> {
        if settings.value("RESTIC_HOST").is_some() {
            return Err(Obstacle::needs_init(
                "it shares its repository, but a destination belongs to one cluster",
            ));
        }
        if managers > 1 && matches!(self.named, Location::Folder(_)) {
            return Err(Obstacle::needs_init(
                "its repository is a folder, which is a destination only if all managers share it",
            ));
        }

        let mut keys = BackupKeys {
            destination: self.location().to_string(),
            passphrase: read_passphrase(settings).await?,
            ..Default::default()
        };
        if matches!(self.named, Location::S3(_)) {
            keys.variables = s3_variables(settings)?;
        }
        let Some(login) = &self.login else { return Ok(vec![keys]) };

        login.check_is_direct()?;
        keys.ssh_known_hosts = login.known_hosts().await?;
        let private_keys = login.private_keys().await?.into_iter();
        Ok(private_keys
            .map(|ssh_private_key| BackupKeys { ssh_private_key, ..keys.clone() })
            .collect())
    }
}

async fn read_passphrase(settings: &Settings) -> Result<String, Obstacle> {
    // The script runs in the root folder.
    let file = Path::new("/").join(settings.value("RESTIC_PASSWORD_FILE").unwrap_or_default());
    let bytes = fs::read(&file).await.map_err(|error| error.to_string());
    let passphrase = bytes.and_then(|bytes| Passphrase::parse(&bytes)).map_err(|reason| {
        Obstacle::needs_init(format!("its passphrase in {} is unusable: {reason}", file.display()))
    })?;

    Ok(passphrase.expose().to_owned())
}

fn s3_variables(settings: &Settings) -> Result<BTreeMap<String, String>, Obstacle> {
    let has_credentials = S3_CREDENTIALS.iter().all(|name| settings.value(name).is_some());
    if !has_credentials || settings.value("AWS_SESSION_TOKEN").is_some() {
        return Err(Obstacle::needs_init("its settings have no permanent keys for S3"));
    }

    let names = S3_CREDENTIALS.into_iter().chain([S3_REGION]);
    Ok(names.filter_map(|name| Some((name.to_owned(), settings.value(name)?.to_owned()))).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    const S3: &str =
        "RESTIC_REPOSITORY=s3:example.com/b; AWS_ACCESS_KEY_ID=id; AWS_SECRET_ACCESS_KEY=planted";

    async fn keys(text: &str, managers: usize) -> Result<Vec<BackupKeys>, Obstacle> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "old phrase\n").unwrap();
        let text = format!("RESTIC_PASSWORD_FILE={}\n{text}", file.path().display());
        let settings = Settings::of_text(&text).await.unwrap();

        OldRepository::find(&settings).await?.candidate_keys(&settings, managers).await
    }

    #[tokio::test]
    async fn bucket_keeps_its_credentials_and_the_passphrase() {
        let variables =
            [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "planted"), (S3_REGION, "eu")];
        let expected = BackupKeys {
            destination: "s3:https://example.com/b".into(),
            passphrase: "old phrase".into(),
            variables: variables.map(|(name, value)| (name.into(), value.into())).into(),
            ..Default::default()
        };

        assert_eq!(keys(&format!("{S3}; AWS_DEFAULT_REGION=eu"), 3).await, Ok(vec![expected]));
    }

    #[tokio::test]
    async fn folder_is_imported_only_for_a_single_manager() {
        assert!(keys("RESTIC_REPOSITORY=/srv/offsite", 1).await.is_ok());
        assert!(keys("RESTIC_REPOSITORY=/srv/offsite", 3).await.is_err());
    }

    #[tokio::test]
    async fn unsuitable_repository_is_explained_without_its_secrets() {
        for (change, cause) in [
            ("RESTIC_REPOSITORY=rest:https://me:planted@example.com/", "neither on SFTP"),
            ("RESTIC_HOST=prod", "shares its repository"),
            ("AWS_SESSION_TOKEN=planted", "no permanent keys"),
            ("unset AWS_ACCESS_KEY_ID", "no permanent keys"),
            ("RESTIC_PASSWORD_FILE=/dev/null", "it is empty"),
        ] {
            let obstacle = keys(&format!("{S3}; {change}"), 1).await.unwrap_err().0;

            assert!(obstacle.contains(cause) && !obstacle.contains("planted"), "{obstacle}");
        }
    }
}
