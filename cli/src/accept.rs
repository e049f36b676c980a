//! The flags with which a command goes on although it does harm.

use clap::{Args, builder::PossibleValuesParser};
use protocol::{
    finding::{Finding, FindingCode},
    harm,
};
use swarm_client::Error;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct AcceptedHarms {
    /// Go on despite the harm with this code, which a refusal has named. Later commands do not need the flag
    #[arg(long = "accept", value_name = "CODE", value_parser = harm_codes())]
    #[arg(hide_possible_values = true)]
    pub(crate) codes: Vec<String>,
}

fn harm_codes() -> PossibleValuesParser {
    PossibleValuesParser::new(harm::CODES.iter().map(|code| code.name()))
}

/// The flags of a command that can also take data from a service.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Acceptance {
    /// Let this service start without its earlier data. The data is not deleted
    #[arg(long, value_name = "SERVICE")]
    leave_data: Vec<String>,
    #[command(flatten)]
    pub(crate) harms: AcceptedHarms,
}

impl From<AcceptedHarms> for Acceptance {
    fn from(harms: AcceptedHarms) -> Self {
        Self { leave_data: Vec::new(), harms }
    }
}

impl Acceptance {
    /// Returns the names that the values of `--leave-data` can stand for. Each is a full name, or a key in the files.
    pub(crate) fn service_names(&self, project: &str) -> Vec<String> {
        let of_keys = self.leave_data.iter().map(|key| compose::project_service_name(project, key));
        of_keys.chain(self.leave_data.clone()).collect()
    }

    /// Returns the codes that the flags accept for the change of one service.
    pub(crate) fn codes_for(&self, service: &str) -> Vec<String> {
        let mut codes = self.harms.codes.clone();

        if self.leave_data.iter().any(|name| name == service) {
            codes.push(FindingCode::DataLeftBehind.name().to_owned());
        }
        codes
    }
}

/// Fails if any of the findings is a harm whose code is not `accepted`.
pub(crate) fn check(findings: &[Finding], accepted: &[String]) -> Result<(), Error> {
    harm::check(findings, accepted).map_err(|refusal| Error::Failed(refusal.to_string()))
}
