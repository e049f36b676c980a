//! How tasks end by themselves: those of jobs after a while, and those of a failing revision soon after their
//! start. A scenario can also make tasks exit with the variable `SIM_EXIT_CODE`.

use std::time::Duration;

use protocol::wire::TaskSpec;

/// The tasks of one of this many revisions of a service fail.
const FAILING_REVISION_INTERVAL: u64 = 6;

/// One of this many tasks of a job fails.
const FAILING_TASK_INTERVAL: u32 = 6;

/// The average length of a step.
pub const STEP: Duration = Duration::from_millis(250);

/// The variable that contains the revision of a service.
const REVISION: &str = "REVISION=";

/// The variable with which a scenario lets the tasks of a service exit.
const EXIT_CODE: &str = "SIM_EXIT_CODE=";

/// How many steps a task runs before it exits with the code in [`EXIT_CODE`].
const REQUESTED_EXIT_STEPS: u32 = 3;

/// The end of a task that nothing stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    /// How many steps the task runs before.
    pub steps: u32,
    /// The exit code of its process.
    pub exit_code: i32,
    /// Whether the task belongs to a job.
    pub is_job: bool,
}

impl Ending {
    /// The end of a task, or `None` if it runs until it is stopped. The ID, which is random,
    /// determines how long a task runs, and whether a task of a job fails. Once the faults are
    /// over, no task fails unless its spec asks for that.
    pub fn of(id: &str, is_job: bool, spec: &TaskSpec, has_faults: bool) -> Option<Self> {
        if let Some(exit_code) = requested_exit_code(spec) {
            return Some(Self { steps: REQUESTED_EXIT_STEPS, exit_code, is_job });
        }

        let drawn: u32 = id.bytes().map(u32::from).sum();
        let planned = if is_job {
            let fails = drawn.is_multiple_of(FAILING_TASK_INTERVAL);
            Self { steps: 4 + drawn % 16, exit_code: fails.into(), is_job }
        } else if revision(spec) % FAILING_REVISION_INTERVAL == FAILING_REVISION_INTERVAL - 1 {
            Self { steps: 1 + drawn % 4, exit_code: 1, is_job }
        } else {
            return None;
        };
        if has_faults { Some(planned) } else { planned.without_failure() }
    }

    /// The end of the same task if it does not fail: it completes its job, or runs until it is
    /// stopped.
    pub fn without_failure(self) -> Option<Self> {
        self.is_job.then_some(Self { exit_code: 0, ..self })
    }
}

/// The variable that makes the specs of two revisions differ.
pub fn variable(revision: u64) -> String {
    format!("{REVISION}{revision}")
}

/// Returns the code with which a scenario wants the tasks of a spec to exit.
fn requested_exit_code(spec: &TaskSpec) -> Option<i32> {
    spec.container()?.env.iter().find_map(|variable| variable.strip_prefix(EXIT_CODE)?.parse().ok())
}

/// Reads the number with which the simulated operator tells the specs of a service apart, as in
/// `REVISION=3`. It is not the revision of a stack. A spec without the variable has the number 0.
fn revision(spec: &TaskSpec) -> u64 {
    let Some(container) = spec.container() else { return 0 };
    let revision = container.env.first().and_then(|variable| variable.strip_prefix(REVISION));
    revision.and_then(|revision| revision.parse().ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use protocol::wire::{ContainerSpec, task_spec::Runtime};

    use super::*;

    #[test]
    fn tasks_of_jobs_and_of_failing_revisions_end() {
        let exit_code = |id: &str, is_job, revision, has_faults| {
            let container = ContainerSpec { env: vec![variable(revision)], ..Default::default() };
            let runtime = Some(Runtime::Container(container));
            let spec = TaskSpec { runtime, ..Default::default() };
            Ending::of(id, is_job, &spec, has_faults).map(|ending| ending.exit_code)
        };
        assert_eq!(exit_code("a", false, 4, true), None);
        assert_eq!(exit_code("a", false, 5, true), Some(1));
        assert_eq!(exit_code("a", false, 5, false), None);
        assert_eq!(exit_code("a", true, 0, true), Some(0));
        assert_eq!(exit_code("f", true, 0, true), Some(1));
        assert_eq!(exit_code("f", true, 0, false), Some(0));
    }
}
