//! The size and the last use of a local volume, as `volume ls` and `volume inspect` show them.

use prost_types::Timestamp;
use protocol::swarm::LocalVolume;

use crate::text::human;

/// Returns the space that a volume takes on its node, or `None` if the node has not measured it.
pub(super) fn size(volume: &LocalVolume) -> Option<String> {
    let usage = volume.usage?;
    let size = human::bytes(usage.disk_bytes.cast_signed());

    Some(if usage.is_partial { format!("at least {size}") } else { size })
}

/// Says when a volume was last used: now if its files may be open, and otherwise at its last write.
pub(super) fn last_use(volume: &LocalVolume, now: &Timestamp) -> Option<String> {
    if volume.is_open {
        return Some("now".to_owned());
    }

    let usage = volume.usage?;
    let time = human::relative(&usage.last_write?, now);
    Some(if usage.is_partial { format!("{time} or later") } else { time })
}

#[cfg(test)]
mod tests {
    use protocol::swarm::VolumeUsage;

    use super::*;

    const NOW: Timestamp = Timestamp { seconds: 3 * 3600, nanos: 0 };

    fn written_three_hours_ago() -> LocalVolume {
        let usage = VolumeUsage { last_write: Some(Timestamp::default()), ..Default::default() };
        LocalVolume { usage: Some(usage), ..Default::default() }
    }

    #[test]
    fn closed_volume_was_last_used_at_its_last_write() {
        assert_eq!(last_use(&written_three_hours_ago(), &NOW).unwrap(), "3 hours ago");
    }

    #[test]
    fn open_volume_is_used_now() {
        let volume = LocalVolume { is_open: true, ..written_three_hours_ago() };
        assert_eq!(last_use(&volume, &NOW).unwrap(), "now");
    }

    #[test]
    fn partial_measurement_is_shown_as_a_lower_bound() {
        let mut volume = written_three_hours_ago();
        volume.usage.as_mut().unwrap().is_partial = true;

        assert!(size(&volume).unwrap().starts_with("at least "));
        assert_eq!(last_use(&volume, &NOW).unwrap(), "3 hours ago or later");
    }
}
