//! Judges whether a path that has moved with its project folder has brought the newest data along.

use std::{collections::BTreeMap, path::Path};

use protocol::{
    swarm::{FolderState, ProjectCheckout},
    wire::ServiceSpec,
};

use super::sources::{starts_writer, writes_to};

/// Whether the client has found a path missing or without files.
fn lacks_files(checkout: &ProjectCheckout, path: &str) -> bool {
    checkout.found_paths.get(path).is_some_and(|found| found.lacks_files)
}

/// Returns a path of the client without its symbolic links, if it exists.
fn resolved<'c>(checkout: &'c ProjectCheckout, path: &str) -> Option<&'c String> {
    let found = checkout.found_paths.get(path)?;
    Some(&found.resolved_path).filter(|resolved| !resolved.is_empty())
}

/// A path that has moved with its project folder.
#[derive(Clone, Copy)]
pub(super) struct MovedPath<'p> {
    pub(super) earlier: &'p str,
    pub(super) present: &'p str,
}

/// Why a moved path may not have the newest data.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum IncompleteMove {
    /// Since the move, a task has started on a new folder at the earlier path, and has written to it.
    WrittenAtEarlierPath,
    /// Neither path has the data.
    DataLost,
    /// The path has files, but is another folder, as after a restore by hand. The node records it only when a task starts.
    OtherFolder,
    /// No task has written to either path. A service that still has the earlier one can therefore start there, and write.
    NotUsedYet,
}

impl IncompleteMove {
    /// Returns why a path may lack the newest data after the user has moved its project folder, as from `/old/data` to
    /// `/new/data`. `states` has the node's comparison of each path with the folder on which a task last started there.
    /// `checkout` has what the client sees at both paths.
    ///
    /// Returns `None` if the node has not reported on the old path. Unless that path is still in use, also returns `None` if
    /// the node has not reported on the new path, or if a task has already started there.
    pub(super) fn of(
        moved: MovedPath<'_>,
        states: &BTreeMap<String, FolderState>,
        checkout: &ProjectCheckout,
    ) -> Option<Self> {
        let MovedPath { earlier, present } = moved;
        let earlier_state = *states.get(earlier)?;

        // After a real move, the old path is gone. If a task has used it and it has files, there are two sets of data,
        // unless a symbolic link makes both paths the same folder.
        let is_earlier_in_use =
            earlier_state == FolderState::Intact && !lacks_files(checkout, earlier);
        let earlier_folder = resolved(checkout, earlier);
        let is_same_folder =
            earlier_folder.is_some() && earlier_folder == resolved(checkout, present);
        if is_earlier_in_use && !is_same_folder {
            return Some(Self::WrittenAtEarlierPath);
        }

        // Once a task has started at the present path, the node itself notices a loss of its data.
        if states.get(present) != Some(&FolderState::Unrecorded) {
            return None;
        }

        // No task has started at the present path yet. What the earlier path had decides whether data can be missing.
        let had_no_data = match earlier_state {
            FolderState::Unrecorded | FolderState::DeletedEmpty => true,
            FolderState::Intact => lacks_files(checkout, earlier),
            FolderState::Replaced
            | FolderState::Emptied
            | FolderState::Deleted
            | FolderState::Superseded => false,
        };
        if had_no_data {
            return Some(Self::NotUsedYet);
        }

        // The earlier path had data, which is no longer there.
        if lacks_files(checkout, present) { Some(Self::DataLost) } else { Some(Self::OtherFolder) }
    }

    /// Returns why the `planned` services could start on the wrong data, now or later.
    pub(super) fn refusal(self, moved: MovedPath<'_>, planned: &[&ServiceSpec]) -> Option<String> {
        let MovedPath { earlier, present } = moved;

        let problem = match self {
            Self::WrittenAtEarlierPath if planned.iter().any(|spec| sees(spec, present)) => {
                format!(
                    "tasks have since written to {earlier}: to keep their data, run `swarmctl stop`, put \
                 it in the place of {present}, and run `up`; otherwise, move it away"
                )
            }
            Self::OtherFolder if creates_only_stopped_writers(planned, present) => format!(
                "{present} is not the folder that its service last used: start its service with \
                 `swarmctl up`, with at least one replica"
            ),
            Self::WrittenAtEarlierPath | Self::OtherFolder | Self::DataLost | Self::NotUsedYet => {
                return None;
            }
        };
        Some(format!("nothing was deployed, because this project folder has moved, and {problem}"))
    }
}

/// Whether a service mounts a path, a folder around it, or a part of it.
fn sees(spec: &ServiceSpec, path: &str) -> bool {
    let path = Path::new(path);

    spec.bind_mounts().any(|mount| {
        let source = Path::new(&mount.source);
        source.starts_with(path) || path.starts_with(source)
    })
}

fn creates_only_stopped_writers(planned: &[&ServiceSpec], path: &str) -> bool {
    let has_writer = planned.iter().any(|spec| writes_to(spec, path));
    let has_start = planned.iter().any(|spec| starts_writer(spec, path));

    has_writer && !has_start
}

#[cfg(test)]
mod tests {
    use protocol::wire::{
        ContainerSpec, Mount, ReplicatedService, TaskSpec, mount::Type, service_spec::Mode,
        task_spec::Runtime,
    };

    use super::*;

    const MOVED: MovedPath<'_> = MovedPath { earlier: "/old/data", present: "/new/data" };

    /// Judges a move after which both paths have files, and the earlier one leads to `earlier_folder`.
    fn judge_with_both_recorded(earlier_folder: &str) -> Option<IncompleteMove> {
        let states = [MOVED.earlier, MOVED.present].map(|path| (path.into(), FolderState::Intact));

        let mut checkout = ProjectCheckout::default();
        for (path, folder) in [(MOVED.earlier, earlier_folder), (MOVED.present, MOVED.present)] {
            checkout.found_paths.entry(path.into()).or_default().resolved_path = folder.into();
        }

        IncompleteMove::of(MOVED, &states.into(), &checkout)
    }

    fn service(source: &str, readonly: bool, replicas: u64) -> ServiceSpec {
        let mount = Mount {
            r#type: Type::Bind.into(),
            source: source.into(),
            readonly,
            ..Default::default()
        };
        let container = ContainerSpec { mounts: vec![mount], ..Default::default() };
        let runtime = Some(Runtime::Container(container));

        ServiceSpec {
            task: Some(TaskSpec { runtime, ..Default::default() }),
            mode: Some(Mode::Replicated(ReplicatedService { replicas })),
            ..Default::default()
        }
    }

    #[test]
    fn writes_at_the_earlier_path_count_although_the_node_knows_the_present_one() {
        let verdict = judge_with_both_recorded(MOVED.earlier);

        assert_eq!(verdict, Some(IncompleteMove::WrittenAtEarlierPath));
    }

    #[test]
    fn link_at_the_earlier_path_is_no_second_folder() {
        assert_eq!(judge_with_both_recorded(MOVED.present), None);
    }

    #[test]
    fn no_reader_gets_a_folder_whose_newer_data_is_at_the_earlier_path() {
        for (source, is_refused) in
            [("/new/data", true), ("/new", true), ("/new/data/db", true), ("/new/conf", false)]
        {
            let reader = service(source, true, 1);

            let refusal = IncompleteMove::WrittenAtEarlierPath.refusal(MOVED, &[&reader]);

            assert_eq!(refusal.is_some(), is_refused, "{source}");
        }
    }

    #[test]
    fn other_folder_is_accepted_only_with_a_start() {
        let refusal_with = |replicas| {
            IncompleteMove::OtherFolder.refusal(MOVED, &[&service(MOVED.present, false, replicas)])
        };

        assert!(refusal_with(0).is_some());
        assert_eq!(refusal_with(1), None);
    }
}
