//! What containers mount beside named volumes: files and folders of the node, secrets, devices and the socket of the API.

pub(crate) mod api_socket;
pub(crate) mod awaited_paths;
pub(crate) mod cdi;
pub(crate) mod compose_volumes;
pub(crate) mod devices;
pub(crate) mod folder_places;
pub(crate) mod journal_base;
pub(crate) mod journal_download;
pub(crate) mod journal_folder;
pub(crate) mod journals;
pub(crate) mod mount_check;
pub(crate) mod packed_files;
pub(crate) mod remounted_files;
pub(crate) mod source_disks;
pub(crate) mod superseded_folders;
pub(crate) mod tracked_files;
pub(crate) mod used_folders;
pub(crate) mod used_places;
