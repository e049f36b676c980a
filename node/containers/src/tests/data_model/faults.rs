//! The models must find each loss of data that can be injected.

use proptest::{strategy::Strategy, test_runner::Config};
use protocol::injected_bugs::{Bug, inject};

use super::{operations, search::find_failure, single_file};

/// The number of sequences within which a model must find a bug.
const SEQUENCES_MAX: u32 = 10_000;

/// Returns a complaint for each bug that no sequence reveals.
fn missed_bugs<S: Strategy>(
    bugs: &[Bug],
    sequences: &S,
    play: fn(&S::Value) -> Result<(), String>,
) -> Vec<String> {
    let mut complaints = Vec::new();

    for bug in bugs {
        let config = Config { max_shrink_iters: 0, ..Config::with_cases(SEQUENCES_MAX) };
        inject(Some(*bug));
        let found = find_failure(sequences, play, config);
        inject(None);

        match found {
            None => complaints.push(format!("{bug:?} is not found")),
            Some(failure) if play(&failure.sequence).is_err() => {
                complaints.push(format!("it fails even without {bug:?}: {}", failure.describe()));
            }
            Some(_) => {}
        }
    }
    complaints
}

#[test]
fn model_of_operations_finds_each_injected_loss() {
    let bugs = [
        Bug::RunApartFromVolume,
        Bug::CloneWritesLiveData,
        Bug::RunKeepsOldFiles,
        Bug::EmptySourceReplacesFiles,
        Bug::UnfinishedRestoreIgnored,
        Bug::RestoredByName,
        Bug::NodesNotAsked,
        Bug::ReturnedFolderStaysVolume,
        Bug::AnonymousVolumeNotRenewed,
        Bug::RunSharesAnonymousVolumes,
        Bug::ImageVolumesNotShared,
        Bug::AnonymousVolumeNotInherited,
        Bug::ChangedLinkIgnored,
        Bug::InactiveProfileRemoved,
        Bug::CrashingContainerReplaced,
    ];

    let missed = missed_bugs(&bugs, &operations::any_sequence(), operations::play);
    assert!(missed.is_empty(), "{}", missed.join("\n\n"));
}

#[test]
fn model_of_a_single_file_finds_each_injected_loss() {
    let bugs = [Bug::ReplacedFileSaved, Bug::JournalOfCopyDropped];

    let missed = missed_bugs(&bugs, &single_file::any_sequence(), single_file::play);
    assert!(missed.is_empty(), "{}", missed.join("\n\n"));
}
