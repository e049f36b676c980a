//! The policy that comes closest to `BACKUP_FLAGS`, `KEEP` and `DUMP_TIMEOUT`.

use protocol::swarm::{BackupPolicy, BackupRetention, backup_policy::Writers};

use crate::{obstacle::Obstacle, settings::Settings, units::Night};

const HOURS_PER_DAY: u32 = 24;
const DUMP_SECONDS_MAX: u64 = 24 * 60 * 60;

pub(crate) fn of_settings(settings: &Settings, night: Night) -> Result<BackupPolicy, Obstacle> {
    let unknown = |name| Obstacle::needs_init(format!("its {name} has no equivalent"));
    let timeout = settings.value("DUMP_TIMEOUT").and_then(dump_seconds);

    let mut policy = BackupPolicy {
        night_minute: night.minute,
        time_zone: night.time_zone,
        retention: Some(retention(settings.words("KEEP")).ok_or_else(|| unknown("KEEP"))?),
        dump_timeout_seconds: timeout.ok_or_else(|| unknown("DUMP_TIMEOUT"))?,
        ..BackupPolicy::standard()
    };
    apply_flags(&mut policy, settings.words("BACKUP_FLAGS"))
        .ok_or_else(|| unknown("BACKUP_FLAGS"))?;

    policy.check().map_err(Obstacle::needs_init)?;
    Ok(policy)
}

/// A flag, with the word that follows it or its equals sign.
struct Flag<'w> {
    name: &'w str,
    value: Option<&'w str>,
}

fn flags(words: &[String]) -> Vec<Flag<'_>> {
    let mut found = Vec::new();
    let mut words = words.iter().peekable();

    while let Some(word) = words.next() {
        found.push(match word.split_once('=') {
            Some((name, value)) => Flag { name, value: Some(value) },
            None => {
                let value = words.next_if(|next| !next.starts_with('-') || *next == "-1");
                Flag { name: word, value: value.map(String::as_str) }
            }
        });
    }
    found
}

/// Returns `None` for an unknown flag.
fn apply_flags(policy: &mut BackupPolicy, words: &[String]) -> Option<()> {
    // Release 0.6 interrupted nothing unless a flag asked for it.
    policy.set_writers(Writers::Live);

    for Flag { name, value } in flags(words) {
        match (name, value) {
            ("--stop", None) => policy.set_writers(Writers::Stop),
            ("--pause", None) => policy.set_writers(Writers::Pause),
            ("--saved-elsewhere", Some(place)) => policy.saved_elsewhere.push(place.to_owned()),
            // The cluster always saves its images, and stores each only once.
            ("--live" | "--no-images", None) => {}
            _ => return None,
        }
    }
    Some(())
}

/// The script made one snapshot a night, so a number of its last snapshots is also a number of days. Returns `None` for a
/// rule that the cluster does not have.
fn retention(words: &[String]) -> Option<BackupRetention> {
    let mut kept = BackupRetention::default();

    // The other flags tune `restic prune`.
    let is_rule =
        |flag: &Flag<'_>| !flag.name.starts_with("--max-") && !flag.name.starts_with("--repack-");
    for Flag { name, value } in flags(words).into_iter().filter(is_rule) {
        let value = value?;
        let (rule, days_per_snapshot) = match name.replace("-within-", "-").as_str() {
            "--keep-last" | "-l" | "--keep-hourly" | "-H" | "--keep-within" => (&mut kept.last, 1),
            "--keep-daily" | "-d" => (&mut kept.daily, 1),
            "--keep-weekly" | "-w" => (&mut kept.weekly, 7),
            "--keep-monthly" | "-m" => (&mut kept.monthly, 31),
            "--keep-yearly" | "-y" => (&mut kept.yearly, 366),
            _ => return None,
        };

        let count = if name.starts_with("--keep-within") {
            days(value)?.div_ceil(days_per_snapshot)
        } else {
            value.parse().ok()?
        };
        *rule = count.max(*rule);
    }

    // restic deletes nothing without a rule.
    kept.keeps_all = kept == BackupRetention::default();
    kept.daily = kept.daily.max(kept.last);
    kept.last = kept.last.max(1);
    Some(kept)
}

/// Reads a duration of restic, such as `1y5m7d2h`, and rounds it up.
fn days(duration: &str) -> Option<u32> {
    let mut hours: u32 = 0;

    for part in duration.split_inclusive(|character: char| !character.is_ascii_digit()) {
        let (number, unit) = part.split_at_checked(part.len() - 1)?;
        let hours_per_unit = match unit {
            "h" => 1,
            "d" => HOURS_PER_DAY,
            "m" => 31 * HOURS_PER_DAY,
            "y" => 366 * HOURS_PER_DAY,
            _ => return None,
        };
        hours = number.parse::<u32>().ok()?.checked_mul(hours_per_unit)?.checked_add(hours)?;
    }
    Some(hours.div_ceil(HOURS_PER_DAY))
}

/// Reads a duration of `timeout`, such as `1.5h`. 0 means no limit, but systemd ended each run within a day.
fn dump_seconds(duration: &str) -> Option<u64> {
    let units = [("s", 1.0), ("m", 60.0), ("h", 3_600.0), ("d", 86_400.0), ("", 1.0)];
    let (number, unit) = units
        .into_iter()
        .find_map(|(suffix, unit)| Some((duration.strip_suffix(suffix)?, unit)))?;

    let number = number.parse::<f64>().ok().filter(|number| *number >= 0.0)?;
    let seconds = (number * unit).ceil() as u64;
    Some(if seconds == 0 { DUMP_SECONDS_MAX } else { seconds.min(DUMP_SECONDS_MAX) })
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn policy(text: &str) -> Result<BackupPolicy, Obstacle> {
        let night = Night { minute: 75, time_zone: "Europe/Berlin".into() };

        of_settings(&Settings::of_text(text).await.unwrap(), night)
    }

    #[tokio::test]
    async fn defaults_of_the_script_are_kept() {
        let expected = BackupPolicy {
            night_minute: 75,
            time_zone: "Europe/Berlin".into(),
            writers: Writers::Stop.into(),
            retention: Some(BackupRetention { last: 2, daily: 7, weekly: 4, ..Default::default() }),
            dump_timeout_seconds: 3_600,
            ..BackupPolicy::standard()
        };

        assert_eq!(policy("").await, Ok(expected));
    }

    #[tokio::test]
    async fn flags_keep_their_meaning() {
        for (flags, writers, saved_elsewhere) in [
            ("", Writers::Live, &[][..]),
            ("--saved-elsewhere '/srv/a b'", Writers::Live, &["/srv/a b"]),
            (
                "--saved-elsewhere=cache --pause --saved-elsewhere /a=b",
                Writers::Pause,
                &["cache", "/a=b"],
            ),
        ] {
            let policy = policy(&format!("BACKUP_FLAGS=({flags})")).await.unwrap();

            assert_eq!(policy.writers(), writers, "{flags}");
            assert_eq!(policy.saved_elsewhere, saved_elsewhere);
        }
    }

    #[tokio::test]
    async fn retention_reaches_as_far_back_as_before() {
        let kept = |last, daily| BackupRetention { last, daily, ..Default::default() };

        for (rules, expected) in [
            ("", BackupRetention { keeps_all: true, ..kept(1, 0) }),
            ("--keep-last 30", kept(30, 30)),
            ("--keep-within=1m36h --max-unused 10% --repack-small", kept(33, 33)),
            ("-d 3 --keep-within-monthly 1y", BackupRetention { monthly: 12, ..kept(1, 3) }),
        ] {
            let policy = policy(&format!("KEEP=({rules})")).await.unwrap();

            assert_eq!(policy.retention, Some(expected), "{rules}");
        }
    }

    #[test]
    fn time_limit_of_dumps_is_read_as_timeout_reads_it() {
        let seconds = ["90", "1.5h", "0", "3d", "soon", "-1"].map(dump_seconds);

        assert_eq!(seconds, [Some(90), Some(5_400), Some(86_400), Some(86_400), None, None]);
    }

    #[tokio::test]
    async fn setting_without_an_equivalent_is_an_obstacle() {
        for text in [
            "KEEP=(--keep-tag release)",
            "KEEP=(--keep-daily)",
            "KEEP=(--keep-yearly unlimited)",
            "KEEP=(--keep-within 2ä)",
            "KEEP=(--keep-within 4000000000y)",
            "KEEP=(--keep-daily 1000)",
            "BACKUP_FLAGS=(--context other)",
        ] {
            assert!(policy(text).await.is_err(), "{text}");
        }
    }
}
