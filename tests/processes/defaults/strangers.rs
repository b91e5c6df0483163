//! A cluster without a gossip key or verified TLS accepts only agents of private networks.
