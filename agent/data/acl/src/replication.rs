//! ACL replication: computes the commands that make a secondary datacenter's policies, roles and tokens match the
//! primary's. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::HIDDEN_SECRET;
use agent_state::{
    ANONYMOUS_ACCESSOR, AclCommand, AclPolicy, AclRole, AclToken, GLOBAL_MANAGEMENT,
    GLOBAL_READ_ONLY,
};

/// Maximum number of tokens that one command deletes.
const TOKENS_PER_DELETE: usize = 256;

/// The replication status, as `/v1/acl/replication` reports it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationStatus {
    /// Whether replication is enabled.
    pub enabled: bool,
    /// The primary datacenter.
    pub source: String,
    /// Index of the primary's policies that were last replicated.
    pub policies: u64,
    /// Index of the primary's roles that were last replicated.
    pub roles: u64,
    /// Index of the primary's tokens that were last replicated.
    pub tokens: u64,
    /// Time of the last success in milliseconds since the Unix epoch.
    pub success_ms: Option<u64>,
    /// Time of the last error in milliseconds since the Unix epoch.
    pub error_ms: Option<u64>,
    /// The last error; empty if there was none.
    pub error: String,
}

impl ReplicationStatus {
    /// Sentinel value of `tokens` for a datacenter that resolves tokens in the primary instead of replicating them. The wire
    /// format has no separate field for this.
    pub const NO_TOKENS: u64 = u64::MAX;

    /// Whether policies and roles are replicated, and tokens are not.
    pub fn is_without_tokens(&self) -> bool {
        self.enabled && self.tokens == Self::NO_TOKENS
    }
}

/// The ACL rows of one datacenter that take part in replication.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rows {
    /// All policies. The built-in ones are not replicated.
    pub policies: Vec<Arc<AclPolicy>>,
    /// All roles.
    pub roles: Vec<Arc<AclRole>>,
    /// All tokens. Local ones are not replicated.
    pub tokens: Vec<Arc<AclToken>>,
}

/// A row that is replicated.
trait Replicated: Clone + PartialEq {
    fn id(&self) -> Uuid;
    /// The row's unique name, if it has one. Case does not matter.
    fn name(&self) -> Option<&str>;
    /// The field that cannot change after creation. If it differs, the row is deleted and created again.
    fn fixed(&self) -> &str;
    fn modify_index(&self) -> u64;
    /// The row without its indexes, which differ between datacenters.
    fn content(&self) -> Self;
}

macro_rules! replicated {
    ($row:ty, $id:ident, $name:expr, $fixed:expr) => {
        impl Replicated for $row {
            fn id(&self) -> Uuid {
                self.$id
            }

            fn name(&self) -> Option<&str> {
                let name: fn(&Self) -> Option<&str> = $name;
                name(self)
            }

            fn fixed(&self) -> &str {
                let fixed: fn(&Self) -> &str = $fixed;
                fixed(self)
            }

            fn modify_index(&self) -> u64 {
                self.modify_index
            }

            fn content(&self) -> Self {
                Self {
                    create_index: 0,
                    modify_index: 0,
                    ..self.clone()
                }
            }
        }
    };
}

replicated!(AclPolicy, id, |row| Some(&row.name), |_| "");
replicated!(AclRole, id, |row| Some(&row.name), |_| "");
replicated!(AclToken, accessor, |_| None, |row| &row.secret);

impl Rows {
    /// The reason why the primary's rows must not be replicated, if there is one. Replicating them would delete every token in
    /// this datacenter.
    pub fn unusable(&self) -> Option<&'static str> {
        if self.tokens.iter().any(|row| row.secret == HIDDEN_SECRET) {
            return Some(
                "the primary datacenter hides secrets from acl.tokens.replication: token replication requires acl = \"write\"",
            );
        }
        let somebody = |row: &Arc<AclToken>| row.accessor != ANONYMOUS_ACCESSOR;
        // The primary has no tokens while its ACLs are disabled or not bootstrapped. Replicating that would lock everybody
        // out.
        (!self.tokens.iter().any(somebody)).then_some(
            "the primary datacenter has no tokens: check that ACLs are enabled and bootstrapped there",
        )
    }

    /// The rows as a secondary datacenter stores them: without references to deleted rows, and without auth methods, which
    /// are not replicated.
    fn kept(&self, unix_ms: u64) -> (Vec<AclPolicy>, Vec<AclRole>, Vec<AclToken>) {
        let policies: Vec<_> = self.policies.iter().map(|row| row.content()).collect();
        let known: BTreeSet<_> = policies.iter().map(Replicated::id).collect();
        let roles = self.roles.iter().map(|row| {
            let mut row = row.content();
            row.grants.policies.retain(|id| known.contains(id));
            row
        });
        let roles: Vec<_> = roles.collect();
        let known_roles: BTreeSet<_> = roles.iter().map(Replicated::id).collect();

        let counts = |row: &&Arc<AclToken>| !row.local && !row.is_expired(unix_ms);
        let tokens = self.tokens.iter().filter(counts).map(|row| {
            let mut row = row.content();
            row.grants.policies.retain(|id| known.contains(id));
            row.roles.retain(|id| known_roles.contains(id));
            row.auth_method.clear();
            row
        });
        (policies, roles, tokens.collect())
    }
}

/// Rows to delete, and rows to write with the index for check-and-set.
struct Changes<R> {
    gone: Vec<Uuid>,
    /// The rows in `gone` whose name is reused by another row.
    displaced: BTreeSet<Uuid>,
    set: Vec<(R, u64)>,
}

impl<R> Changes<R> {
    /// The rows to delete before the writes, and those to delete after them.
    fn deletions(&self) -> (Vec<Uuid>, Vec<Uuid>) {
        self.gone
            .iter()
            .copied()
            .partition(|id| self.displaced.contains(id))
    }
}

fn compare<R: Replicated>(wanted: Vec<R>, own: &[Arc<R>], left_alone: &[Uuid]) -> Changes<R> {
    let lower = |name: &str| name.to_ascii_lowercase();
    let by_id: BTreeMap<_, _> = wanted.iter().map(|row| (row.id(), row)).collect();
    let named = wanted
        .iter()
        .filter_map(|row| Some((lower(row.name()?), row.id())));
    let owners: BTreeMap<_, _> = named.collect();

    let is_displaced = |row: &&Arc<R>| {
        let owner = row.name().and_then(|name| owners.get(&lower(name)));
        owner.is_some_and(|owner| *owner != row.id())
    };
    let in_the_way = |row: &&Arc<R>| {
        let same = by_id.get(&row.id());
        same.is_none_or(|same| same.fixed() != row.fixed()) || is_displaced(row)
    };

    let changeable = |id: &Uuid| !left_alone.contains(id);
    let gone = own.iter().filter(in_the_way).map(|row| row.id());
    let gone: Vec<_> = gone.filter(changeable).collect();

    let known = own.iter().filter(|row| !gone.contains(&row.id()));
    let known: BTreeMap<_, _> = known.map(|row| (row.id(), row)).collect();
    let set = wanted.iter().filter(|row| changeable(&row.id()));
    let set = set.filter_map(|row| match known.get(&row.id()) {
        Some(old) => (old.content() != *row).then(|| (row.clone(), old.modify_index())),
        None => Some((row.clone(), 0)),
    });
    Changes {
        set: set.collect(),
        displaced: own
            .iter()
            .filter(is_displaced)
            .map(|row| row.id())
            .collect(),
        gone,
    }
}

/// The commands that make `own` match `primary`. Tokens are deleted first. Policies and roles are deleted last, after tokens have
/// been updated to refer to their replacements.
pub fn steps(primary: &Rows, own: &Rows, unix_ms: u64) -> Vec<AclCommand> {
    let (policies, roles, tokens) = primary.kept(unix_ms);
    let own_tokens: Vec<_> = own
        .tokens
        .iter()
        .filter(|row| !row.local)
        .cloned()
        .collect();
    let policies = compare(
        policies,
        &own.policies,
        &[GLOBAL_MANAGEMENT, GLOBAL_READ_ONLY],
    );
    let roles = compare(roles, &own.roles, &[]);
    let tokens = compare(tokens, &own_tokens, &[]);

    // The anonymous token always exists; it can be changed but not deleted.
    let gone = tokens.gone.iter().filter(|id| **id != ANONYMOUS_ACCESSOR);
    let gone: Vec<_> = gone.copied().collect();
    let mut steps: Vec<_> = gone
        .chunks(TOKENS_PER_DELETE)
        .map(|some| AclCommand::DeleteTokens(some.to_vec()))
        .collect();

    let (displaced_roles, old_roles) = roles.deletions();
    let (displaced_policies, old_policies) = policies.deletions();
    steps.extend(displaced_roles.into_iter().map(AclCommand::DeleteRole));
    steps.extend(displaced_policies.into_iter().map(AclCommand::DeletePolicy));

    steps.extend(
        policies
            .set
            .into_iter()
            .map(|(row, cas)| AclCommand::SetPolicy {
                policy: Box::new(row),
                cas,
            }),
    );
    steps.extend(roles.set.into_iter().map(|(row, cas)| AclCommand::SetRole {
        role: Box::new(row),
        cas,
    }));
    steps.extend(
        tokens
            .set
            .into_iter()
            .map(|(row, cas)| AclCommand::set_token(Box::new(row), cas)),
    );

    steps.extend(old_roles.into_iter().map(AclCommand::DeleteRole));
    steps.extend(old_policies.into_iter().map(AclCommand::DeletePolicy));
    steps
}

/// Whether a command must be forwarded to the primary datacenter, because it changes rows that are replicated from there.
pub fn is_of_primary(step: &AclCommand, local: impl Fn(&Uuid) -> bool) -> bool {
    match step {
        AclCommand::Bootstrap { .. }
        | AclCommand::SetPolicy { .. }
        | AclCommand::DeletePolicy(_)
        | AclCommand::SetRole { .. }
        | AclCommand::DeleteRole(_) => true,
        AclCommand::SetToken { token, .. } | AclCommand::SetNamedToken { token, .. } => {
            !token.local
        }
        AclCommand::DeleteTokens(accessors) => !accessors.iter().all(local),
        AclCommand::SetMethod { method, .. } => method.token_locality == "global",
        AclCommand::DeleteMethod(_)
        | AclCommand::SetBindingRule { .. }
        | AclCommand::DeleteBindingRule(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{AclGrants, AclMethod, Command, Outcome, Stamped, Store, queries};

    const NOW: u64 = 1000;

    fn id(number: u128) -> Uuid {
        Uuid::from_u128(number)
    }

    fn apply(store: &mut Store, step: AclCommand) -> Outcome {
        let index = store.last_index() + 1;
        let command = Command::Acl(step);
        let stamped = Stamped {
            unix_ms: NOW,
            command,
        };
        store.apply(index, &stamped)
    }

    fn rows(store: &Store) -> Rows {
        Rows {
            policies: store.read(&queries::acl_policies()).rows,
            roles: store.read(&queries::acl_roles(None)).rows,
            tokens: store.read(&queries::acl_tokens(Default::default())).rows,
        }
    }

    fn policy(number: u128, name: &str) -> AclCommand {
        let policy = AclPolicy {
            id: id(number),
            name: name.to_owned(),
            ..AclPolicy::default()
        };
        AclCommand::SetPolicy {
            policy: Box::new(policy),
            cas: 0,
        }
    }

    fn role(number: u128, name: &str, of: &[u128]) -> AclCommand {
        let role = AclRole {
            id: id(number),
            name: name.to_owned(),
            grants: grants(of),
            ..AclRole::default()
        };
        AclCommand::SetRole {
            role: Box::new(role),
            cas: 0,
        }
    }

    fn grants(of: &[u128]) -> AclGrants {
        AclGrants {
            policies: of.iter().copied().map(id).collect(),
            ..AclGrants::default()
        }
    }

    fn token(number: u128, secret: &str, change: impl FnOnce(&mut AclToken)) -> AclCommand {
        let mut token = AclToken {
            accessor: id(number),
            secret: secret.to_owned(),
            ..AclToken::default()
        };
        change(&mut token);
        AclCommand::SetToken {
            token: Box::new(token),
            cas: 0,
        }
    }

    fn store(steps: impl IntoIterator<Item = AclCommand>) -> Store {
        let mut store = Store::default();
        for step in steps {
            assert_eq!(apply(&mut store, step), Outcome::Done);
        }
        store
    }

    /// Replicates until nothing is left to do. Returns the number of commands.
    fn copy(primary: &Store, own: &mut Store) -> usize {
        let steps_now = steps(&rows(primary), &rows(own), NOW);
        let count = steps_now.len();
        for step in steps_now {
            let said = apply(own, step.clone());
            assert_eq!(said, Outcome::Done, "{step:?}");
        }
        assert_eq!(steps(&rows(primary), &rows(own), NOW), []);
        count
    }

    #[test]
    fn replication_copies_everything_except_local_tokens() {
        let method = AclMethod {
            name: "m".into(),
            ..AclMethod::default()
        };
        let mut primary = store([
            AclCommand::SetMethod {
                method: Box::new(method),
                cas: 0,
            },
            policy(10, "team"),
            policy(11, "doomed"),
            role(20, "dev", &[10, 1]),
            token(30, "a", |token| {
                token.grants = grants(&[10, 11]);
                token.roles = vec![id(20)];
                token.auth_method = "m".to_owned();
            }),
            token(31, "local", |token| token.local = true),
            token(32, "over", |token| token.expires_ms = Some(NOW)),
            token(33, "lasts", |token| token.expires_ms = Some(NOW + 1)),
        ]);
        // The token still refers to the deleted policy.
        apply(&mut primary, AclCommand::DeletePolicy(id(11)));

        let mut own = store([
            policy(12, "stray"),
            role(21, "stray", &[12]),
            token(34, "stray", |token| token.roles = vec![id(21)]),
            token(35, "own", |token| token.local = true),
        ]);

        assert!(copy(&primary, &mut own) > 0);
        let acl = own.acl();
        let copied = acl.token_of("a").unwrap();
        assert_eq!(copied.grants.policies, [id(10)]);
        assert_eq!(
            (copied.roles.as_slice(), copied.auth_method.as_str()),
            (&[id(20)][..], "")
        );
        for (secret, there) in [
            ("own", true),
            ("lasts", true),
            ("stray", false),
            ("local", false),
            ("over", false),
        ] {
            assert_eq!(acl.token_of(secret).is_some(), there, "{secret}");
        }
        assert!(acl.policy_named("stray").is_none() && acl.role_named("stray").is_none());

        assert_eq!(copy(&primary, &mut own), 0);
        apply(&mut primary, AclCommand::DeleteTokens(vec![id(30)]));
        assert_eq!(copy(&primary, &mut own), 1);
        assert!(own.acl().token_of("a").is_none());
    }

    #[test]
    fn token_never_refers_to_a_missing_policy_or_role_during_replication() {
        let [mut own, primary] = [(10, "old"), (11, "new")].map(|(number, name)| {
            let link = |token: &mut AclToken| {
                (token.grants, token.roles) = (grants(&[number]), vec![id(number)])
            };
            store([
                policy(number, name),
                role(number, name, &[]),
                token(30, "a", link),
            ])
        });
        for step in steps(&rows(&primary), &rows(&own), NOW) {
            assert_eq!(apply(&mut own, step), Outcome::Done);
            let token = own.acl().token_of("a").unwrap();
            assert!(own.acl().policy(&token.grants.policies[0]).is_some());
            assert!(own.acl().role(&token.roles[0]).is_some());
        }
        assert_eq!(copy(&primary, &mut own), 0);
    }

    #[test]
    fn replication_applies_swapped_policy_names_and_changed_token_secrets() {
        let primary = store([
            policy(10, "a"),
            policy(11, "b"),
            role(20, "x", &[]),
            token(30, "new", |_| {}),
        ]);
        let mut own = store([
            policy(10, "B"),
            policy(11, "A"),
            role(21, "X", &[]),
            token(30, "old", |_| {}),
        ]);
        copy(&primary, &mut own);
        assert_eq!(own.acl().policy_named("a").unwrap().id, id(10));
        assert_eq!(own.acl().role_named("x").unwrap().id, id(20));
        assert!(own.acl().token_of("old").is_none());
        assert!(own.acl().token_of("new").is_some());
    }

    #[test]
    fn replication_includes_the_anonymous_token_but_not_built_in_policies() {
        let anonymous = AclToken {
            description: "changed".into(),
            ..AclToken::anonymous()
        };
        let mut primary = store([]);
        let mut own = store([]);
        assert_eq!(copy(&primary, &mut own), 0);
        let step = AclCommand::SetToken {
            token: Box::new(anonymous),
            cas: 0,
        };
        apply(&mut primary, step);
        assert_eq!(copy(&primary, &mut own), 1);
        let copied = own.acl().token(&ANONYMOUS_ACCESSOR).unwrap();
        assert_eq!(copied.description, "changed");
        let mut other = rows(&primary);
        // Another version may have other built-in rules.
        Arc::make_mut(&mut other.policies[0]).rules.clear();
        assert_eq!(steps(&other, &rows(&own), NOW), []);
    }

    #[test]
    fn replication_stops_if_the_primary_hides_secrets_or_has_no_tokens() {
        let good = rows(&store([token(30, "a", |_| {})]));
        assert_eq!(good.unusable(), None);
        let hidden = rows(&store([token(30, HIDDEN_SECRET, |_| {})]));
        assert!(hidden.unusable().unwrap().contains("hides secrets"));
        assert!(
            rows(&store([]))
                .unusable()
                .unwrap()
                .contains("has no token")
        );
    }

    #[test]
    fn writes_to_replicated_acl_objects_are_routed_to_the_primary_datacenter() {
        let local = |of: &Uuid| *of == id(1);
        let of_primary = |step: AclCommand| is_of_primary(&step, local);
        assert!(of_primary(policy(1, "a")) && of_primary(role(1, "a", &[])));
        assert!(of_primary(token(1, "a", |_| {})));
        assert!(!of_primary(token(1, "a", |token| token.local = true)));
        assert!(of_primary(AclCommand::DeleteTokens(vec![id(1), id(2)])));
        assert!(!of_primary(AclCommand::DeleteTokens(vec![id(1)])));
        assert!(!of_primary(AclCommand::DeleteMethod("m".into())));
    }
}
