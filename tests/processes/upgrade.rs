//! Tests of release artifacts, of compatibility between releases (data and protocols), and of migration from Consul.

mod data_dirs;
mod images;
mod migration;
mod mixed_clients;
mod mixed_entries;
mod mixed_versions;
mod packages;
mod protocol_versions;
mod registrations;
