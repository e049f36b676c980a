//! Tests of the settings and the state of workloads.

mod decisions;
mod one_off;
mod options;
mod phase;
mod schedule;

use super::OptionGroup;
use crate::wire::ServiceSpec;

/// Returns a spec that has only one setting, or the reason why the text is refused.
fn spec_with(group: &OptionGroup, text: &str) -> Result<ServiceSpec, &'static str> {
    let mut spec = ServiceSpec::default();
    group.set_text(&mut spec, text)?;
    Ok(spec)
}
