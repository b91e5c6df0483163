//! The `kubernetes` auth method: TokenReview requests and responses.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::{BearerError, Error, HttpsEndpoint, Identity, ProviderError};
use agent_filter::schema::Schema;

/// Variables that an identity has.
pub(super) const VARIABLES: [&str; 3] = [
    "serviceaccount.namespace",
    "serviceaccount.name",
    "serviceaccount.uid",
];

/// The fields of an identity.
pub(super) static FIELDS: Schema = Schema::Object(&[(
    "serviceaccount",
    Schema::Object(&[
        ("namespace", Schema::Text),
        ("name", Schema::Text),
        ("uid", Schema::Text),
    ]),
)]);

/// Annotation with which a service account overrides its service name.
const SERVICE_NAME: &str = "consul.hashicorp.com/service-name";

/// A service account that Kubernetes authenticated.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAccount {
    /// The namespace of the service account.
    pub namespace: String,
    /// The name of the service account, or the service name from its annotation.
    pub name: String,
    /// The UID of the service account.
    pub uid: String,
}

/// The endpoint and body of a TokenReview request.
pub fn token_review_request(api: &HttpsEndpoint, bearer: &str) -> (HttpsEndpoint, Vec<u8>) {
    let place = api.below("/apis/authentication.k8s.io/v1/tokenreviews");
    let body = json!({
        "apiVersion": "authentication.k8s.io/v1",
        "kind": "TokenReview",
        "spec": { "token": bearer },
    });
    (place, body.to_string().into_bytes())
}

/// Parses the answer to [`token_review_request`].
///
/// # Errors
/// Why Kubernetes did not authenticate the token.
pub fn parse_token_review(answer: &[u8]) -> Result<ServiceAccount, Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Answer {
        status: Status,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Status {
        authenticated: bool,
        user: User,
        error: String,
    }
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct User {
        username: String,
        uid: String,
    }

    let answer: Answer = serde_json::from_slice(answer)
        .map_err(|error| ProviderError::InvalidTokenReview(error.to_string()))?;
    let Status {
        authenticated,
        user,
        error,
    } = answer.status;
    match (authenticated, error.as_str()) {
        (true, "") => {}
        (_, "") => {
            return Err(BearerError::NotAuthenticated.into());
        }
        (_, error) => {
            return Err(BearerError::RejectedByKubernetes(error.to_owned()).into());
        }
    }

    let parts: Vec<_> = user.username.split(':').collect();
    match parts.as_slice() {
        ["system", "serviceaccount", namespace, name] if is_plain(namespace) && is_plain(name) => {
            Ok(ServiceAccount {
                namespace: (*namespace).to_owned(),
                name: (*name).to_owned(),
                uid: user.uid,
            })
        }
        _ => Err(BearerError::NotServiceAccount(user.username).into()),
    }
}

/// Whether this is a Kubernetes name that needs no escaping in a path.
fn is_plain(name: &str) -> bool {
    let good = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '.');
    !name.is_empty() && name != "." && name != ".." && name.chars().all(good)
}

/// The endpoint of the service account object.
pub fn service_account_endpoint(api: &HttpsEndpoint, account: &ServiceAccount) -> HttpsEndpoint {
    let ServiceAccount {
        namespace, name, ..
    } = account;
    api.below(&format!(
        "/api/v1/namespaces/{namespace}/serviceaccounts/{name}"
    ))
}

/// The service name from the annotation of a service account, if any.
///
/// # Errors
/// When the answer cannot be parsed.
pub fn service_name_annotation(answer: &[u8]) -> Result<Option<String>, Error> {
    let answer: Value = serde_json::from_slice(answer)
        .map_err(|error| ProviderError::InvalidServiceAccount(error.to_string()))?;
    let annotations = &answer["metadata"]["annotations"];
    let name = annotations[SERVICE_NAME].as_str().unwrap_or("");
    Ok((!name.is_empty()).then(|| name.to_owned()))
}

impl From<ServiceAccount> for Identity {
    fn from(account: ServiceAccount) -> Self {
        let ServiceAccount {
            namespace,
            name,
            uid,
        } = account;
        let fields = json!({
            "serviceaccount": { "namespace": namespace, "name": name, "uid": uid },
        });
        let values = [namespace, name, uid];
        let names = VARIABLES.map(str::to_owned);
        Self {
            fields,
            variables: BTreeMap::from_iter(names.into_iter().zip(values)),
        }
    }
}
