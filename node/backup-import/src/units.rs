//! The timer and the service of the script.

use std::{io::ErrorKind, path::Path};

use tokio::{fs, process::Command};

use crate::{
    obstacle::Obstacle,
    programs::{self, Printed},
};

const TIMER: &str = "swarm-backup.timer";
const SERVICE: &str = "swarm-backup.service";

/// When the timer fires.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Night {
    /// After midnight.
    pub(crate) minute: u32,
    /// Empty for UTC.
    pub(crate) time_zone: String,
}

async fn systemctl(arguments: &[&str]) -> Result<Printed, Obstacle> {
    // systemctl would report to systemd in the name of the daemon.
    programs::run(Command::new("systemctl").args(arguments).env_remove("NOTIFY_SOCKET")).await
}

pub(crate) async fn is_timer_enabled() -> Result<bool, Obstacle> {
    Ok(systemctl(&["is-enabled", TIMER]).await?.text.starts_with("enabled"))
}

pub(crate) async fn is_script_running() -> Result<bool, Obstacle> {
    Ok(systemctl(&["is-active", SERVICE]).await?.text.starts_with("activ"))
}

/// A run that has begun goes on.
pub(crate) async fn disable_timer() -> Result<(), Obstacle> {
    if systemctl(&["disable", "--now", TIMER]).await?.has_succeeded {
        Ok(())
    } else {
        Err(Obstacle(
            "the cluster makes its own backups now, but cannot disable the timer".to_owned(),
        ))
    }
}

/// Fails if the service does more than to run the script.
pub(crate) async fn check_service() -> Result<(), Obstacle> {
    match own_key(&systemctl(&["cat", SERVICE]).await?.text) {
        Some(key) => Err(Obstacle::needs_own_setup(format!("{SERVICE} has its own {key}"))),
        None => Ok(()),
    }
}

pub(crate) async fn read_night() -> Result<Night, Obstacle> {
    let unit = systemctl(&["cat", TIMER]).await?.text;
    let (minute, named_zone) = daily_time(&unit)
        .ok_or_else(|| Obstacle::needs_init("its timer does not fire at one time of every day"))?;

    let time_zone = match named_zone {
        Some(name) => name.to_owned(),
        None => local_zone(Path::new("/etc")).await?,
    };
    Ok(Night { minute, time_zone })
}

/// Returns the keys and values of a unit and its drop-ins, in their order.
fn assignments(unit: &str) -> impl Iterator<Item = (&str, &str)> {
    let lines = unit.lines().map(str::trim).filter(|line| !line.starts_with(['#', ';']));

    lines.filter_map(|line| line.split_once('=')).map(|(key, value)| (key.trim(), value.trim()))
}

/// Returns a key with which a user has given the service other commands, settings or another user.
fn own_key(unit: &str) -> Option<&str> {
    let is_own = |(key, value): &(&str, &str)| match *key {
        "ExecStart" => {
            !["/usr/bin/swarm-backup run", "/usr/local/bin/swarm-backup run"].contains(value)
        }
        "User" => *value != "root",
        "OnSuccess" => true,
        other => other.starts_with("Exec") || other.starts_with("Environment"),
    };

    assignments(unit).filter(|(_, value)| !value.is_empty()).find(is_own).map(|(key, _)| key)
}

/// Returns the minute of the day at which a timer fires, and the time zone if it names one.
fn daily_time(unit: &str) -> Option<(u32, Option<&str>)> {
    let is_trigger =
        |key: &str| key == "OnCalendar" || (key.starts_with("On") && key.ends_with("Sec"));

    let mut triggers = Vec::new();
    for (key, value) in assignments(unit).filter(|(key, _)| is_trigger(key)) {
        if value.is_empty() {
            triggers.clear();
        } else {
            triggers.push((key, value));
        }
    }

    let [("OnCalendar", calendar)] = triggers[..] else { return None };
    let words = Vec::from_iter(calendar.trim_start_matches("*-*-*").split_whitespace());
    match words[..] {
        [time] => Some((minute_of_day(time)?, None)),
        [time, zone] => Some((minute_of_day(time)?, Some(zone))),
        _ => None,
    }
}

fn minute_of_day(time: &str) -> Option<u32> {
    if time == "daily" {
        return Some(0);
    }

    let numbers: Vec<u8> = time.split(':').map(|part| part.parse().ok()).collect::<Option<_>>()?;
    match numbers[..] {
        [hour, minute] | [hour, minute, _] => Some(60 * u32::from(hour) + u32::from(minute)),
        _ => None,
    }
}

/// Returns the name of the server's time zone.
async fn local_zone(etc: &Path) -> Result<String, Obstacle> {
    let name = match fs::read_link(etc.join("localtime")).await {
        Ok(target) => {
            target.to_string_lossy().split_once("zoneinfo/").map(|(_, name)| name.to_owned())
        }
        Err(error) if error.kind() == ErrorKind::NotFound => Some(String::new()),
        // It is a copy of the zone's file.
        Err(_) => fs::read_to_string(etc.join("timezone")).await.ok(),
    };

    let name =
        name.ok_or_else(|| Obstacle::needs_init("the time zone of its server has no name"))?;
    Ok(name.trim().to_owned())
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn drop_in_replaces_the_time_only_after_a_reset() {
        for (drop_in, expected) in [
            ("", Some((255, None))),
            ("#OnCalendar=01:00\nRandomizedDelaySec=10m", Some((255, None))),
            ("OnCalendar=\nOnCalendar = 1:15", Some((75, None))),
            (
                "OnCalendar=\nOnCalendar=*-*-* 23:30:00 Asia/Tokyo",
                Some((1_410, Some("Asia/Tokyo"))),
            ),
            ("OnCalendar=\nOnCalendar=daily", Some((0, None))),
            ("OnCalendar=01:15", None),
            ("OnCalendar=\nOnCalendar=Sun 01:15", None),
            ("OnCalendar=\nOnCalendar=0/6:00", None),
            ("OnCalendar=\nOnUnitActiveSec=6h", None),
        ] {
            let unit = format!("[Timer]\nOnCalendar=04:15\n\n# override.conf\n[Timer]\n{drop_in}");

            assert_eq!(daily_time(&unit), expected, "{drop_in}");
        }
    }

    #[test]
    fn service_with_commands_or_settings_of_its_own_is_noticed() {
        for (drop_in, expected) in [
            ("Nice=10", None),
            ("ExecStartPre=/opt/dump-all", Some("ExecStartPre")),
            ("ExecStart=\nExecStart=/opt/wrapper", Some("ExecStart")),
            ("EnvironmentFile=/opt/keys", Some("EnvironmentFile")),
        ] {
            let unit = format!("User=root\nExecStart=/usr/local/bin/swarm-backup run\n{drop_in}");

            assert_eq!(own_key(&unit), expected);
        }
    }

    #[tokio::test]
    async fn time_zone_is_the_target_of_localtime() {
        let etc = tempfile::tempdir().unwrap();
        assert_eq!(local_zone(etc.path()).await.unwrap(), "");

        symlink("../usr/share/zoneinfo/Europe/Berlin", etc.path().join("localtime")).unwrap();
        assert_eq!(local_zone(etc.path()).await.unwrap(), "Europe/Berlin");
    }
}
