//! Reads compose files and converts them to the specs of a stack. Nothing here reaches a cluster.
//!
//! `yaml` parses a file into a tree whose nodes know their positions. `load` interpolates variables,
//! expands short forms, and merges several files into one tree. `convert` turns that into specs.
//! `plan` decides what a deployment writes. `docs/reference/compose.md` describes every key.

mod context;
mod convert;
mod diagnostic;
mod extension;
mod load;
pub mod notation;
mod outline;
pub mod plan;
mod preparation;
mod selection;
#[cfg(test)]
mod tests;
mod tree;
mod yaml;

pub use self::{
    context::{FileReader, read_file},
    convert::{
        Build, Condition, Declared, NAMESPACE_LABEL, PAYLOAD_NAME_BYTES_MAX, PayloadSet,
        SECRET_BYTES_MAX, Stack, StackService, convert,
        data_settings::{DataSettings, FileRole},
        default_image, overlay_subnets, project_service_name,
    },
    diagnostic::{Diagnostic, Place, folded},
    load::{Options, Project, is_no_file_error, load, load_as_compose, variables::VariableUse},
    preparation::{is_empty_folder, lacks_files},
    selection::Dependencies,
};
