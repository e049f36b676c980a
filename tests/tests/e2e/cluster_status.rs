//! Reads `cluster status` whatever its exit code is, because a nearly full disk of the machine that runs the tests is a
//! problem too.

use crate::daemon::{Daemon, eventually};

impl Daemon {
    #[track_caller]
    pub(crate) fn cluster_status(&self) -> String {
        eventually("the status of the cluster", || {
            let output = self.run("cluster status");
            let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();

            if output.stdout.is_empty() {
                Err(text(&output.stderr))
            } else {
                Ok(text(&output.stdout))
            }
        })
    }

    #[track_caller]
    pub(crate) fn await_cluster_status(&self, expected: &str) {
        eventually(expected, || {
            let status = self.cluster_status();
            if status.contains(expected) { Ok(()) } else { Err(status) }
        });
    }
}
