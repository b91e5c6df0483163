//! `operator rbac`: the RBAC roles that `operator run` needs, and those for users.

use clap::Args as ClapArgs;
use serde_yaml::to_string as yaml;

use operator_kube::rbac;

/// Prints a ClusterRole, or a Role with --namespaced, and the Role for the Lease. Role bindings are
/// not included
#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// Print a Role for this namespace instead of a ClusterRole, for `operator run --namespace`
    #[arg(long)]
    namespaced: Option<String>,
    /// Include access to agents through the API server's pod proxy, for an operator that runs
    /// outside of the Kubernetes cluster
    #[arg(long)]
    proxy: bool,
    /// Include what `operator run --catalog-sync` needs, with a ClusterRole for nodes
    #[arg(long)]
    catalog_sync: bool,
    /// Namespace of the Lease, which is the namespace of the operator
    #[arg(long, default_value = "consul-operator")]
    lease_namespace: String,
    /// Print only the ClusterRoles that add the custom resources to Kubernetes' roles view, edit and
    /// admin
    #[arg(long, conflicts_with_all = ["namespaced", "proxy", "catalog_sync", "lease_namespace"])]
    users: bool,
}

pub(super) fn run(args: &Args) -> anyhow::Result<()> {
    if args.users {
        let [view, edit] = rbac::user_roles();
        return super::print(&format!("{}---\n{}", yaml(&view)?, yaml(&edit)?));
    }
    let more = if args.catalog_sync {
        rbac::catalog_sync_rules()
    } else {
        Vec::new()
    };
    let main = match &args.namespaced {
        Some(namespace) => {
            let mut role = rbac::role(namespace, args.proxy);
            role.rules.get_or_insert_default().extend(more);
            yaml(&role)?
        }
        None => {
            let mut role = rbac::cluster_role(args.proxy);
            role.rules.get_or_insert_default().extend(more);
            yaml(&role)?
        }
    };
    let mut documents = vec![main];
    if args.catalog_sync {
        documents.push(yaml(&rbac::catalog_sync_role())?);
    }
    documents.push(yaml(&rbac::lease_role(&args.lease_namespace))?);
    super::print(&documents.join("---\n"))
}
