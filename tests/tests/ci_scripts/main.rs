//! Tests of the scripts in `.ci` and `.cargo`.

mod api_check;
mod unoptimised_tests;
