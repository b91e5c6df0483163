//! Tests the planners of the catalog sync against an in-memory catalog and namespace.

#![allow(clippy::unwrap_used)]

mod access;
mod properties;
mod scenarios;
mod world;
