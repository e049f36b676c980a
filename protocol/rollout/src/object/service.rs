//! The name of a service.

use protocol::wire::Service;

/// The name of a service.
pub fn name(service: &Service) -> &str {
    let spec = service.spec.as_ref();
    spec.and_then(|spec| spec.annotations.as_ref()).map_or("", |annotations| &annotations.name)
}
