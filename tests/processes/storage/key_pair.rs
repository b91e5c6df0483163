//! Keys for encrypted snapshots.

use tests::{Cluster, run};

/// A key pair that `agent snapshot keygen` has generated.
pub(super) struct KeyPair {
    /// The public key.
    pub(super) public: String,
    /// The flag of a command that encrypts.
    pub(super) recipient: String,
    /// The flag of a command that decrypts.
    pub(super) private: String,
}

impl KeyPair {
    /// Writes the private key to a file with this name in the cluster's directory.
    pub(super) fn new(cluster: &Cluster, name: &str) -> Self {
        let file = cluster.path(name).display().to_string();
        let output = run("agent", &["snapshot", "keygen", &file]);
        assert!(output.stderr.contains("outside the cluster"), "{output:?}");
        let public = output.success().trim().to_owned();
        Self {
            recipient: format!("-recipient={public}"),
            private: format!("-private-key={file}"),
            public,
        }
    }
}
