//! The decisions about the volumes in a backup. A *group* is the volumes of one node that are mounted together.

pub(crate) mod catalog;
pub(crate) mod inventory;
mod marks;
pub(crate) mod paths;
pub(crate) mod restore;
mod unsaved;
pub(crate) mod uses;
