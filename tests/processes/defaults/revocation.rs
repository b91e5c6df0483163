//! A revoked permission ends promptly, also after a failover.
