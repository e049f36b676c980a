//! Who may call which method of the API, on which listener, with which certificate.

pub mod logic;
#[cfg(test)]
mod tests;
