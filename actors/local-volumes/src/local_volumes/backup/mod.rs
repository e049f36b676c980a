//! The calls that save and restore the volumes of a backup. Each handles one *group*, the volumes of one node that
//! are mounted together, and ends with its client.

mod parts;
mod restore;
mod save;
