//! The time by which the next complete backup is due. Only the program that has stored a backup knows that it is safe,
//! so that program sets the time. It is a label of the cluster, which Docker's managers keep too.

use crate::wire::ClusterSpec;

/// Holds a Unix time in seconds.
const LABEL: &str = "swarmctl.backup-due";

/// Returns the Unix time from which the backup is overdue; `None` if no backup is expected.
pub fn get(spec: &ClusterSpec) -> Option<i64> {
    let text = spec.annotations.as_ref()?.labels.get(LABEL)?;
    text.parse().ok().filter(|time| *time > 0)
}

/// Sets or removes that time.
pub fn set(spec: &mut ClusterSpec, due_at: Option<i64>) {
    let labels = &mut spec.annotations.get_or_insert_default().labels;

    match due_at {
        Some(time) => labels.insert(LABEL.to_owned(), time.to_string()),
        None => labels.remove(LABEL),
    };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_that_is_no_time_expects_no_backup() {
        let mut spec = ClusterSpec::default();
        set(&mut spec, Some(60));
        assert_eq!(get(&spec), Some(60));

        for text in ["", "tomorrow", "-1", "99999999999999999999"] {
            spec.annotations.as_mut().unwrap().labels.insert(LABEL.into(), text.into());
            assert_eq!(get(&spec), None, "{text}");
        }
    }
}
