//! Limits the disk space for the output of ended tasks, per service.
//!
//! The task history limit of the cluster only bounds the number of ended tasks. It can be any
//! number, and a service can have many replicas on one node.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    time::SystemTime,
};

use node_shim::{OutputSize, TaskDirectory};

/// The output sizes of ended tasks, by service.
#[derive(Debug, Default)]
pub(super) struct OutputHistory(RefCell<BTreeMap<String, ServiceOutput>>);

/// The ended tasks of one service that have output. A job has thousands, so no change reads all.
#[derive(Debug, Default)]
struct ServiceOutput {
    tasks: BTreeMap<PathBuf, OutputSize>,
    by_age: BTreeSet<(Option<SystemTime>, PathBuf)>,
    bytes: u64,
}

impl ServiceOutput {
    fn remove(&mut self, path: &Path) {
        if let Some((path, output)) = self.tasks.remove_entry(path) {
            self.bytes -= output.bytes;
            self.by_age.remove(&(output.ended, path));
        }
    }
}

impl OutputHistory {
    /// Records the output of an ended task. Returns the tasks whose output must be deleted so that
    /// the service keeps at most `bytes_max`. The output of the last task is always kept.
    pub(super) fn record(
        &self,
        service: &str,
        task: &TaskDirectory,
        output: OutputSize,
        bytes_max: u64,
    ) -> Vec<TaskDirectory> {
        let mut services = self.0.borrow_mut();
        let kept = services.entry(service.to_owned()).or_default();
        kept.remove(task.path());
        if output.bytes > 0 {
            kept.tasks.insert(task.path().to_owned(), output);
            kept.by_age.insert((output.ended, task.path().to_owned()));
            kept.bytes += output.bytes;
        }
        let mut surplus = Vec::new();
        while kept.bytes > bytes_max
            && kept.tasks.len() > 1
            && let Some((_, oldest)) = kept.by_age.pop_first()
        {
            kept.remove(&oldest);
            surplus.push(TaskDirectory::new(oldest));
        }
        surplus
    }

    /// Drops a removed task.
    pub(super) fn forget(&self, task: &TaskDirectory) {
        self.0.borrow_mut().retain(|_, kept| {
            kept.remove(task.path());
            !kept.tasks.is_empty()
        });
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, UNIX_EPOCH};

    use super::*;

    #[test]
    fn oldest_output_of_a_service_goes_first() {
        let history = OutputHistory::default();
        let task = |name: &str| TaskDirectory::new(name.into());
        let record = |service, name, ended, bytes| {
            let ended = Some(UNIX_EPOCH + Duration::from_secs(ended));
            let surplus = history.record(service, &task(name), OutputSize { ended, bytes }, 100);
            surplus.iter().map(|task| task.path().display().to_string()).collect::<Vec<_>>()
        };
        assert_eq!(record("web", "b", 2, 50), [""; 0]);
        assert_eq!(record("web", "a", 1, 50), [""; 0]);
        assert_eq!(record("job", "x", 1, 90), [""; 0], "each service has its own");
        assert_eq!(record("web", "c", 3, 30), ["a"]);
        assert_eq!(record("web", "d", 4, 500), ["b", "c"], "the last one stays");
        history.forget(&task("d"));
        assert_eq!(record("web", "e", 5, 100), [""; 0]);
        for name in ["a", "b", "c", "e"] {
            history.forget(&task(name));
        }
        assert_eq!(history.0.borrow().len(), 1);
    }
}
