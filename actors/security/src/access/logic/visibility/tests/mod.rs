//! Tests of the table, and of what the filter leaves of responses.

mod responses;
mod table;
