//! The name and the versions that an agent reports.

/// Name of the product.
pub const PRODUCT: &str = "consulcluster";

/// Gossip tag with the version of the agent itself.
pub const RELEASE_TAG: &str = "release";

/// The Consul version whose API, flags and output this binary matches, in the format that Consul clients parse.
pub const VERSION: &str = "1.19.0";

/// The value of the gossip tag `build`.
pub const BUILD: &str = "1.19.0:";

/// Version of this binary.
pub const AGENT_VERSION: &str = env!("CARGO_PKG_VERSION");

/// The build date that a binary reports if it was built without git.
pub const UNKNOWN_BUILD_DATE: &str = "1970-01-01T00:00:00Z";
