//! Keeps a *limited* operator, who has only some projects, from all others (`docs/internals/design/project-access.md`).

mod claims;
mod kept_uses;
mod names;
mod ownership;
mod reach;
mod reading;
mod requests;
mod rules;
mod service;
mod sharing;
#[cfg(test)]
mod tests;

pub(super) use self::ownership::all_specs;
pub use self::{
    kept_uses::keep_uses,
    ownership::check_volume_names,
    reach::Reach,
    requests::{RequestCheck, checks_each_message},
    sharing::{change_sharing, forget_volume},
};
