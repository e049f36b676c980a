//! Describes a destination to rclone, with variables only.

use std::fs;

use backup::{Location, S3Location, SftpLocation};
use protocol::swarm::BackupKeys;
use tokio::process::Command;

use crate::{
    error::{Cause, Error},
    workspace::Workspace,
};

const KNOWN_HOSTS_FILE: &str = "known_hosts";

/// restic repeats failed requests itself.
const COMMON_VARIABLES: [(&str, &str); 6] = [
    ("RCLONE_CONFIG", "/dev/null"),
    ("RCLONE_RETRIES", "1"),
    ("RCLONE_LOW_LEVEL_RETRIES", "2"),
    ("RCLONE_CONTIMEOUT", "10s"),
    ("RCLONE_TIMEOUT", "100s"),
    ("AWS_EC2_METADATA_DISABLED", "true"),
];

/// Keys without the right to create buckets must work, so that is tried only where it is needed.
pub(crate) const NO_BUCKET_CREATION: &str = "RCLONE_S3_NO_CHECK_BUCKET";

/// Returns the name of a folder in the arguments of rclone.
pub(crate) fn name(location: &Location) -> String {
    match location {
        Location::Folder(path) => format!(":local:{}", path.display()),
        Location::Sftp(sftp) => format!(":sftp:{}", sftp.path),
        Location::S3(S3Location { bucket, prefix, .. }) => format!(":s3:{bucket}/{prefix}"),
    }
}

/// Gives rclone, or a restic that starts it, all that it needs to reach a location.
pub(crate) fn configure(
    command: &mut Command,
    workspace: &Workspace,
    location: &Location,
    keys: &BackupKeys,
) -> Result<(), Error> {
    command.envs(COMMON_VARIABLES);

    match location {
        Location::Folder(_) => Ok(()),
        Location::Sftp(sftp) => configure_sftp(command, workspace, sftp, keys),
        Location::S3(s3) => configure_s3(command, s3, keys),
    }
}

fn configure_sftp(
    command: &mut Command,
    workspace: &Workspace,
    location: &SftpLocation,
    keys: &BackupKeys,
) -> Result<(), Error> {
    // Without a key, rclone would ask ssh-agent.
    if keys.ssh_private_key.trim().is_empty() {
        return Err(Cause::UnusableSshKey.into());
    }
    // Without this file, it would accept any server.
    let known_hosts = workspace.path().join(KNOWN_HOSTS_FILE);
    fs::write(&known_hosts, &keys.ssh_known_hosts)
        .map_err(|error| Error::of_file(&known_hosts, &error))?;

    // rclone takes the key as one line. In a variable, it never reaches the disk.
    let key_lines = keys.ssh_private_key.trim().lines().map(str::trim);
    command.env("RCLONE_SFTP_KEY_PEM", Vec::from_iter(key_lines).join(r"\n"));
    command.env("RCLONE_SFTP_KNOWN_HOSTS_FILE", KNOWN_HOSTS_FILE);
    command.env("RCLONE_SFTP_HOST", host_for_dialing(&location.host));
    command.env("RCLONE_SFTP_PORT", location.port.unwrap_or(22).to_string());
    command.env("RCLONE_SFTP_USER", location.user.as_deref().unwrap_or("root"));

    // Many servers for backups have no shell.
    command.env("RCLONE_SFTP_SHELL_TYPE", "none").env("RCLONE_SFTP_DISABLE_HASHCHECK", "true");
    command.env("RCLONE_SFTP_SET_MODTIME", "false");
    Ok(())
}

/// rclone only appends the port, so an IPv6 address needs its brackets.
fn host_for_dialing(host: &str) -> String {
    if host.contains(':') { format!("[{host}]") } else { host.to_owned() }
}

fn configure_s3(
    command: &mut Command,
    location: &S3Location,
    keys: &BackupKeys,
) -> Result<(), Error> {
    let variable = |name: &str| keys.variables.get(name).filter(|value| !value.is_empty());
    let id = variable("AWS_ACCESS_KEY_ID").ok_or(Cause::RefusedS3Key)?;
    let secret = variable("AWS_SECRET_ACCESS_KEY").ok_or(Cause::RefusedS3Key)?;

    command.env("RCLONE_S3_ENV_AUTH", "false").env(NO_BUCKET_CREATION, "true");
    command.env("RCLONE_S3_ACCESS_KEY_ID", id).env("RCLONE_S3_SECRET_ACCESS_KEY", secret);
    if let Some(token) = variable("AWS_SESSION_TOKEN") {
        command.env("RCLONE_S3_SESSION_TOKEN", token);
    }

    let mut region = variable("AWS_DEFAULT_REGION").map(String::as_str);
    match amazon_region(&location.endpoint) {
        // Without an endpoint, rclone follows a bucket to its region, as restic does.
        Some(of_endpoint) => {
            command.env("RCLONE_S3_PROVIDER", "AWS");
            region = region.or(Some(of_endpoint));
        }
        None => {
            command.env("RCLONE_S3_PROVIDER", "Other");
            command.env("RCLONE_S3_ENDPOINT", &location.endpoint);
        }
    }
    if let Some(region) = region {
        command.env("RCLONE_S3_REGION", region);
    }
    Ok(())
}

/// Returns the region of a standard endpoint of Amazon, and `None` for any other endpoint.
fn amazon_region(endpoint: &str) -> Option<&str> {
    let middle = endpoint.strip_prefix("https://s3.")?.strip_suffix("amazonaws.com")?;
    if middle.is_empty() {
        return Some("us-east-1");
    }
    middle.strip_suffix('.').filter(|region| !region.contains('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_standard_endpoints_of_amazon_have_a_region() {
        for (endpoint, region) in [
            ("https://s3.amazonaws.com", Some("us-east-1")),
            ("https://s3.eu-central-1.amazonaws.com", Some("eu-central-1")),
            ("https://s3.dualstack.eu-central-1.amazonaws.com", None),
            ("https://s3.notamazonaws.com", None),
            ("https://s3.example.com", None),
        ] {
            assert_eq!(amazon_region(endpoint), region, "{endpoint}");
        }
    }
}
