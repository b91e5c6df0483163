//! The planners of the catalog sync, against a catalog and a namespace in memory.

#![allow(clippy::unwrap_used)]

mod access;
mod properties;
mod scenarios;
mod world;
