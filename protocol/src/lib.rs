//! Messages and text formats that are sent or stored. This crate opens no sockets or files and
//! needs no runtime.

pub mod address;
pub mod backup_due;
pub mod bulk;
pub mod cluster_image;
pub mod command_line;
pub mod compose_project;
pub mod condition;
pub mod constraint;
pub mod container_option;
pub mod csi;
pub mod database_port;
pub mod defaults;
pub mod device;
pub mod disk;
pub mod docker_api;
pub mod duration;
pub mod error_code;
pub mod exec;
pub mod finding;
pub mod generic;
pub mod grpc;
pub mod harm;
pub mod http;
pub mod id;
pub mod image;
pub mod image_volume;
pub mod local_volume;
pub mod objects;
pub mod only_try;
pub mod operator;
pub mod overlay;
pub mod pem_file;
pub mod project_path;
pub mod public_address;
pub mod raftpb;
pub mod reason;
pub mod release;
mod released;
#[doc(hidden)]
pub mod remedy;
pub mod restart_policy;
pub mod restarts;
pub mod restore;
pub mod rpc;
pub mod sent_folder;
mod service_status;
pub mod settings;
mod spec;
pub mod stall;
pub mod state;
pub mod stop;
mod stop_reason;
pub mod swarm;
pub mod template;
pub mod text_file;
pub mod token;
pub mod unhealthy;
pub mod unlock_key;
mod update_defaults;
pub mod usage;
mod volume_backup;
mod volume_copy;
pub mod wire;
pub mod workload;
pub mod writers;

pub use self::released::compose_container;

/// The compiled descriptors of every `.proto` file, as an encoded `FileDescriptorSet`.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
