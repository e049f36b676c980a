//! The leader's work on local volumes apart from placement. See
//! `docs/internals/design/local-volumes.md`.

mod backup;
mod binder;
mod calls;
mod export;
mod folder_surveyor;
mod found_copies;
mod found_data;
mod generators;
mod group_members;
mod handover;
mod holders;
mod import;
mod logic;
mod missing_paths;
mod mover;
mod moves;
mod original_calls;
mod original_keeper;
mod outside_users;
mod pause;
mod project_folders;
mod sent_folders;
mod stack_chores;
mod stop_check;
mod surveyor;
#[cfg(test)]
mod tests;
mod transfers;

pub use self::generators::Generators;
pub use self::stack_chores::ChoreRunner;
pub use self::{
    backup::{
        RepositoryServer, SnapshotOutcome, SnapshotProgress, SnapshotRequest, SnapshotRestore,
        SourceAccess, StoredSnapshot, WriterHandling,
    },
    binder::VolumeBinder,
    calls::VolumeCalls,
    folder_surveyor::FolderSurveyor,
    found_data::is_in_operation,
    logic::backup::inventory::DataInventory,
    logic::backup::paths::lacks_data,
    logic::originals::{former_folders, keep_listed_originals, moved_paths_of_others},
    mover::VolumeMover,
    original_keeper::OriginalKeeper,
    surveyor::VolumeSurveyor,
};
