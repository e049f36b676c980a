//! `swarmctl backup` and `swarmctl restore`, as an operator uses them.

mod destinations;
mod dumps;
mod old_snapshots;
mod projects;
mod recovery_file;
mod scene;
mod sftp;
