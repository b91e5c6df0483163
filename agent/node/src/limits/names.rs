//! Names of the operations that rate limits apply to. The `rate-limit` config entry can exclude them.

/// The names of all rate-limited operations, sorted.
const NAMES: [&str; 83] = [
    "ACL.AuthMethodDelete",
    "ACL.AuthMethodList",
    "ACL.AuthMethodRead",
    "ACL.AuthMethodSet",
    "ACL.BindingRuleDelete",
    "ACL.BindingRuleList",
    "ACL.BindingRuleRead",
    "ACL.BindingRuleSet",
    "ACL.BootstrapTokens",
    "ACL.Login",
    "ACL.Logout",
    "ACL.OIDCAuthURL",
    "ACL.OIDCCallback",
    "ACL.PolicyDelete",
    "ACL.PolicyList",
    "ACL.PolicyRead",
    "ACL.PolicySet",
    "ACL.RoleDelete",
    "ACL.RoleList",
    "ACL.RoleRead",
    "ACL.RoleSet",
    "ACL.TokenDelete",
    "ACL.TokenList",
    "ACL.TokenRead",
    "ACL.TokenSet",
    "Catalog.Deregister",
    "Catalog.GatewayServices",
    "Catalog.ListDatacenters",
    "Catalog.ListNodes",
    "Catalog.ListServices",
    "Catalog.NodeServices",
    "Catalog.Register",
    "Catalog.ServiceNodes",
    "Catalog.VirtualIPForService",
    "ConfigEntry.Apply",
    "ConfigEntry.Delete",
    "ConfigEntry.Get",
    "ConfigEntry.List",
    "ConnectCA.ConfigurationGet",
    "ConnectCA.ConfigurationSet",
    "ConnectCA.Roots",
    "ConnectCA.Sign",
    "ConnectCA.SignIntermediate",
    "Coordinate.ListNodes",
    "Coordinate.Node",
    "Coordinate.Update",
    "DiscoveryChain.Get",
    "Health.ChecksInState",
    "Health.NodeChecks",
    "Health.ServiceChecks",
    "Health.ServiceNodes",
    "History.Apply",
    "History.Get",
    "Intention.Check",
    "Intention.Match",
    "Internal.Apply",
    "Internal.AssignManualServiceVIPs",
    "Internal.EventFire",
    "Internal.ExportedPeeredServices",
    "Internal.GatewayIntentions",
    "Internal.GatewayServiceDump",
    "Internal.KeyringOperation",
    "Internal.NodeDump",
    "Internal.NodeInfo",
    "Internal.OIDCAuthMethods",
    "Internal.ProxyStatus",
    "Internal.ServiceDump",
    "Internal.ServiceTopology",
    "KVS.Apply",
    "KVS.Get",
    "KVS.List",
    "KVS.ListKeys",
    "PreparedQuery.Apply",
    "PreparedQuery.Execute",
    "PreparedQuery.Get",
    "PreparedQuery.List",
    "Session.Apply",
    "Session.Get",
    "Session.List",
    "Session.NodeSessions",
    "Session.Renew",
    "Txn.Apply",
    "Txn.Read",
];

/// Looks up an operation name case-insensitively.
pub(crate) fn operation_name(name: &str) -> Option<&'static str> {
    let mut names = NAMES.into_iter();
    names.find(|known| known.eq_ignore_ascii_case(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares `NAMES` with the string literals in `operations.rs`, where requests are classified.
    #[test]
    fn operation_names_include_every_rate_limited_operation() {
        let source = include_str!("operations.rs");
        let (source, _) = source.split_once("#[cfg(test)]").unwrap();
        let parts: Vec<&str> = source.split('"').collect();
        let literals = parts
            .as_chunks()
            .0
            .iter()
            .map(|&[before, name]| (before, name));
        let limited = literals
            .filter(|(before, name)| !before.trim_end().ends_with("exempt(") && name.contains('.'));
        let mut limited: Vec<&str> = limited.map(|(_, name)| name).collect();
        limited.sort_unstable();
        limited.dedup();
        assert_eq!(NAMES.to_vec(), limited);
    }
}
