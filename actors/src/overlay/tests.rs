//! Tests of the network broker.
