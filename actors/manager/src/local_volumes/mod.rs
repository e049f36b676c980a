//! The leader's work on local volumes apart from placement. See
//! `docs/internals/design/local-volumes.md`.

mod backup;
mod binder;
mod calls;
mod export;
mod import;
mod logic;
mod mover;
mod moves;
mod outside_users;
mod sent_folders;
mod surveyor;
#[cfg(test)]
mod tests;
mod transfers;

pub use self::{
    binder::VolumeBinder, calls::VolumeCalls, mover::VolumeMover, surveyor::VolumeSurveyor,
};
