//! Tests of the scripts in `.ci` and `.cargo`.

mod check;
mod long_tests;
mod release_check;
mod released;
mod skip_flags;
mod test_times;
mod unoptimised_tests;
