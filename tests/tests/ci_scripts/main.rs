//! Tests of the scripts in `.ci` and `.cargo`.

mod api_check;
mod check;
mod unoptimised_tests;
