//! Checks of the specs of secrets and configs that do not need the store.

use protocol::{
    template::{InvalidPayload, check_payload},
    wire::{Annotations, ConfigSpec, Driver, SecretSpec},
};

use super::annotations::check_payload_name;
use crate::control::Error;

/// The data of a secret is smaller than this.
const SECRET_BYTES: usize = 500 * 1024;

/// The data of a config is smaller than this.
const CONFIG_BYTES: usize = 1000 * 1024;

/// A secret spec that passed all checks that do not need the store.
pub struct ValidSecret(SecretSpec);

impl ValidSecret {
    /// The spec.
    pub fn into_spec(self) -> SecretSpec {
        self.0
    }
}

impl TryFrom<Option<SecretSpec>> for ValidSecret {
    type Error = Error;

    fn try_from(spec: Option<SecretSpec>) -> Result<Self, Error> {
        let spec = spec.ok_or_else(Error::incomplete)?;
        check_payload_name(spec.annotations.as_ref())?;
        if let Some(driver) = &spec.driver {
            return Err(unsupported(driver));
        }
        check_size("secret", &spec.data, SECRET_BYTES)?;
        check_template("secret", spec.annotations.as_ref(), &spec.data, spec.templating.as_ref())?;
        Ok(Self(spec))
    }
}

/// The error for a secret whose data a plugin would have to fetch.
fn unsupported(driver: &Driver) -> Error {
    if driver.name.is_empty() {
        return Error::invalid("secret driver must have a name");
    }
    let text = "secret drivers are not supported by this version of swarmd: create the secret with \
                its data";
    Error::Unimplemented(text.to_owned())
}

/// A config spec that passed all checks that do not need the store.
pub struct ValidConfig(ConfigSpec);

impl ValidConfig {
    /// The spec.
    pub fn into_spec(self) -> ConfigSpec {
        self.0
    }
}

impl TryFrom<Option<ConfigSpec>> for ValidConfig {
    type Error = Error;

    fn try_from(spec: Option<ConfigSpec>) -> Result<Self, Error> {
        let spec = spec.ok_or_else(Error::incomplete)?;
        check_payload_name(spec.annotations.as_ref())?;
        check_size("config", &spec.data, CONFIG_BYTES)?;
        check_template("config", spec.annotations.as_ref(), &spec.data, spec.templating.as_ref())?;
        Ok(Self(spec))
    }
}

fn check_size(kind: &str, data: &[u8], bytes: usize) -> Result<(), Error> {
    if data.is_empty() || data.len() >= bytes {
        return Err(Error::invalid(format!(
            "{kind} data must be larger than 0 and less than {bytes} bytes"
        )));
    }
    Ok(())
}

fn check_template(
    kind: &str,
    annotations: Option<&Annotations>,
    data: &[u8],
    templating: Option<&Driver>,
) -> Result<(), Error> {
    let Some(Err(error)) = templating.map(|driver| check_payload(data, driver)) else {
        return Ok(());
    };
    let name = annotations.map_or("", |annotations| &annotations.name);
    let remedy =
        if error == InvalidPayload::Driver { ": use the template driver golang" } else { "" };
    Err(Error::invalid(format!("invalid template in {kind} {name}: {error}{remedy}")))
}
