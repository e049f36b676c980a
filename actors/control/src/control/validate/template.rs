//! Expands the templates of a container spec with sample values. A spec that no task could expand is rejected
//! before it has tasks.

use std::borrow::Cow;

use protocol::{
    template::{Context, expand_container},
    wire::{ContainerSpec, ServiceSpec, service_spec::Mode},
};

use crate::control::Error;

/// Sample values are as long as real ones can be, because `slice` fails beyond the end of a text.
const ID_BYTES: usize = 25;
const HOSTNAME_BYTES: usize = 64;

/// Returns the spec with its templates expanded for a sample task.
pub(super) fn check_templates<'a>(
    container: &'a ContainerSpec,
    sample: &Context,
) -> Result<Cow<'a, ContainerSpec>, Error> {
    expand_container(container, sample).map_err(|error| Error::invalid(error.to_string()))
}

/// The values for a sample task of a service. They contain no labels, because a template in a spec must not
/// depend on a label that can be removed.
pub(in crate::control) fn sample_context(spec: &ServiceSpec) -> Context {
    let padded = |name: &str, bytes: usize| [name, &"0".repeat(bytes - name.len())].concat();
    let id = |name| padded(name, ID_BYTES);
    let service_name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
    let is_global = matches!(spec.mode, Some(Mode::Global(_) | Mode::GlobalJob(_)));
    let task_slot = if is_global { id("nodeid") } else { "1".to_owned() };
    Context {
        service_id: id("serviceid"),
        service_name: service_name.to_owned(),
        service_labels: Default::default(),
        node_id: id("nodeid"),
        node_hostname: padded("hostname", HOSTNAME_BYTES),
        node_architecture: "architecture".into(),
        node_os: "windows".into(),
        task_id: id("taskid"),
        task_name: format!("{service_name}.{task_slot}.{}", id("taskid")),
        task_slot,
    }
}
