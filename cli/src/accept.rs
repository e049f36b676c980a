//! The flag `--accept`.

use clap::{Args, builder::PossibleValuesParser};
use protocol::harm;

#[derive(Args, Clone, Debug, Default)]
pub(crate) struct AcceptedHarms {
    /// Go on despite the harm with this code, which a refusal has named. Later commands do not need the flag
    #[arg(long = "accept", value_name = "CODE", value_parser = harm_codes())]
    pub(crate) codes: Vec<String>,
}

fn harm_codes() -> PossibleValuesParser {
    PossibleValuesParser::new(harm::CODES.iter().map(|code| code.name()))
}
