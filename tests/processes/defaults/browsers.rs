//! The API refuses pages of other sites, and serves programs and proxies.
