//! The configuration of auth methods, with Consul's keys.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Map, Value};
use url::Url;

use super::jwks::{self, Key};
use super::token_name::check_format;
use super::{Algorithm, ConfigError, EndpointError, kubernetes, oidc};
use agent_entries::central_config::is_empty;
use agent_filter::schema::Schema;
use agent_state::AclMethod;
use agent_types::Secret;
use agent_types::duration;
use agent_types::pem;

/// Default leeway that is used to derive `exp` or `nbf` for a JWT that lacks one of them. Source: Consul.
const LEEWAY: Duration = Duration::from_secs(150);

/// Default clock skew. Source: Consul.
const SKEW: Duration = Duration::from_secs(60);

/// Maximum number of static keys in an auth method.
pub(super) const KEYS_MAX: usize = 32;

/// The schema of an identity that is built from JWT claims.
static CLAIMS: Schema = Schema::Object(&[
    ("value", Schema::Map(&Schema::Text)),
    ("list", Schema::Map(&Schema::List(&Schema::Text))),
]);

/// Default signature algorithm of keys from discovery. Source: Consul.
const ALGORITHM: &str = "RS256";

/// The configuration of an auth method, by type.
#[derive(Debug, Clone)]
pub enum AuthMethodConfig {
    /// Type `jwt`: verifies a signature.
    Jwt(Box<Jwt>),
    /// Type `kubernetes`: calls the TokenReview API.
    Kubernetes(Box<Kubernetes>),
    /// Type `oidc`: redirects users to the login page of a provider.
    Oidc(Box<oidc::Oidc>),
}

/// Configuration of type `jwt`.
#[derive(Debug, Clone)]
pub struct Jwt {
    /// Source of the public keys.
    pub source: Source,
    /// Required issuer; empty for any. Key `BoundIssuer`.
    pub issuer: String,
    /// Accepted audiences. Key `BoundAudiences`.
    pub audiences: Vec<String>,
    /// Whether the JWTs are ID tokens, whose audience [`oidc::Oidc::check_id_token`] compares with the client ID.
    pub(super) are_id_tokens: bool,
    /// Maps claims to fields. Key `ClaimMappings`.
    pub claims: BTreeMap<String, String>,
    /// Maps list claims to fields. Key `ListClaimMappings`.
    pub lists: BTreeMap<String, String>,
    /// Accepted signature algorithms. Key `JWTSupportedAlgs`.
    pub algorithms: Vec<Algorithm>,
    /// Lifetime of a JWT without `exp`. Key `ExpirationLeeway`.
    pub expiration_leeway: Duration,
    /// Time before `exp` at which a JWT without `nbf` becomes valid. Key `NotBeforeLeeway`.
    pub not_before_leeway: Duration,
    /// Allowed clock skew. Key `ClockSkewLeeway`.
    pub clock_skew: Duration,
}

/// Source of public keys.
#[derive(Debug, Clone)]
pub enum Source {
    /// Static keys. Key `JWTValidationPubKeys`.
    Keys(Vec<Key>),
    /// Keys that are fetched over HTTPS.
    Remote(Remote),
}

/// A remote source of public keys.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Remote {
    /// A key set. Keys `JWKSURL` and `JWKSCACert`.
    Set(HttpsEndpoint),
    /// OIDC discovery. Keys `OIDCDiscoveryURL` and `OIDCDiscoveryCACert`.
    Discovery(HttpsEndpoint),
}

/// An HTTPS endpoint. The key endpoint of a `jwt` auth method may also use plain HTTP.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HttpsEndpoint {
    /// The configured URL.
    pub url: String,
    /// `https://HOST:PORT`.
    pub address: String,
    /// Host name that the server's certificate must have.
    pub host: String,
    /// Path, with the query string if there is one.
    pub path: String,
    /// Trusted CA certificates in PEM; empty for the system's.
    pub authorities: String,
}

/// Configuration of type `kubernetes`.
#[derive(Debug, Clone)]
pub struct Kubernetes {
    /// The Kubernetes API server. Keys `Host` and `CACert`.
    pub api: HttpsEndpoint,
    /// Service account token for TokenReview requests. Key `ServiceAccountJWT`.
    pub token: Secret,
}

impl HttpsEndpoint {
    /// Parses an HTTPS URL.
    ///
    /// # Errors
    /// When the URL is invalid or not https, or `authorities` has no certificate.
    pub fn read(url: &str, authorities: &str) -> Result<Self, EndpointError> {
        Self::with_schemes(url, authorities, &["https"])
    }

    /// Refuses plain HTTP to another machine, unless `acl.enable_insecure_jwks` allows it.
    ///
    /// # Errors
    /// When the endpoint is insecure. The message names the setting that allows it.
    pub fn check_secure(&self, allows_insecure: bool) -> Result<(), EndpointError> {
        let ip = self.host.parse::<std::net::IpAddr>();
        let is_loopback = self.host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback());
        if !self.is_plain() || is_loopback || allows_insecure {
            Ok(())
        } else {
            Err(EndpointError::Insecure(self.url.clone()))
        }
    }

    /// Whether the endpoint uses plain HTTP.
    pub fn is_plain(&self) -> bool {
        self.address.starts_with("http://")
    }

    fn with_schemes(url: &str, authorities: &str, schemes: &[&str]) -> Result<Self, EndpointError> {
        // Errors quote the URL only once it is known to have no credentials.
        let parsed = Url::parse(url).map_err(EndpointError::InvalidUrl)?;
        if !parsed.username().is_empty() || parsed.password().is_some() {
            return Err(EndpointError::Credentials);
        }
        if !schemes.contains(&parsed.scheme()) {
            return Err(EndpointError::NotHttps(url.to_owned()));
        }

        let host = parsed.host_str().unwrap_or_default();
        let port = parsed.port_or_known_default().unwrap_or(443);
        if !authorities.is_empty() {
            pem::check_authorities(authorities)?;
        }
        Ok(Self {
            url: url.to_owned(),
            address: format!("{}://{host}:{port}", parsed.scheme()),
            host: host.trim_matches(['[', ']']).to_owned(),
            path: match parsed.query() {
                Some(query) => format!("{}?{query}", parsed.path()),
                None => parsed.path().to_owned(),
            },
            authorities: authorities.to_owned(),
        })
    }

    /// The endpoint with `path` appended.
    #[must_use]
    pub fn below(&self, path: &str) -> Self {
        Self {
            path: format!("{}{path}", self.path.trim_end_matches('/')),
            ..self.clone()
        }
    }

    /// An endpoint at another URL with the same CA certificates.
    ///
    /// # Errors
    /// See [`HttpsEndpoint::read`].
    pub fn with_url(&self, url: &str) -> Result<Self, EndpointError> {
        let schemes: &[&str] = if self.is_plain() {
            &["https", "http"]
        } else {
            &["https"]
        };
        Self::with_schemes(url, &self.authorities, schemes)
    }
}

impl AuthMethodConfig {
    /// Parses the configuration of an auth method.
    ///
    /// # Errors
    /// The first invalid key.
    pub fn of(method: &AclMethod) -> Result<Self, ConfigError> {
        Self::read(&method.kind, &method.config)
    }

    /// Parses a JSON configuration for the auth method type `kind`.
    ///
    /// # Errors
    /// The first invalid key.
    pub fn read(kind: &str, config: &str) -> Result<Self, ConfigError> {
        let mut given = ConfigReader::new(config)?;
        let name_format = given.text(AclMethod::TOKEN_NAME_FORMAT)?;
        let settings = match kind {
            "jwt" => Self::Jwt(Box::new(jwt(&mut given)?)),
            "kubernetes" => Self::Kubernetes(Box::new(kubernetes(&mut given)?)),
            "oidc" => Self::Oidc(Box::new(oidc::read(&mut given)?)),
            other => return Err(ConfigError::UnknownType(other.to_owned())),
        };
        given.end(kind)?;
        check_format(&name_format, &settings.variables())?;
        Ok(settings)
    }

    /// Where an auth method of type `jwt` fetches its keys.
    pub fn key_endpoint(&self) -> Option<&HttpsEndpoint> {
        let Self::Jwt(jwt) = self else {
            return None;
        };
        match &jwt.source {
            Source::Remote(Remote::Set(endpoint) | Remote::Discovery(endpoint)) => Some(endpoint),
            Source::Keys(_) => None,
        }
    }

    /// The fields that selectors in this auth method's binding rules can match. As in Consul, any claim name is accepted.
    pub(super) fn fields(&self) -> &'static Schema {
        match self {
            AuthMethodConfig::Jwt(_) | AuthMethodConfig::Oidc(_) => &CLAIMS,
            AuthMethodConfig::Kubernetes(_) => &kubernetes::FIELDS,
        }
    }

    /// Variables that binding rules of this auth method can use.
    pub fn variables(&self) -> Vec<String> {
        let jwt: &Jwt = match self {
            AuthMethodConfig::Jwt(jwt) => jwt,
            AuthMethodConfig::Oidc(oidc) => &oidc.id_token,
            AuthMethodConfig::Kubernetes(_) => {
                return kubernetes::VARIABLES.map(str::to_owned).to_vec();
            }
        };
        let names = jwt.claims.values();
        names.map(|name| format!("value.{name}")).collect()
    }
}

fn jwt(given: &mut ConfigReader) -> Result<Jwt, ConfigError> {
    let issuer = given.text("BoundIssuer")?;
    let source = source(given)?;
    verification(given, source, issuer)
}

/// The settings for JWTs that the types `jwt` and `oidc` share.
pub(super) fn verification(
    given: &mut ConfigReader,
    source: Source,
    issuer: String,
) -> Result<Jwt, ConfigError> {
    let algorithms = algorithms(given.texts("JWTSupportedAlgs")?, &source)?;
    Ok(Jwt {
        source,
        issuer,
        audiences: given.texts("BoundAudiences")?,
        are_id_tokens: false,
        claims: given.names("ClaimMappings")?,
        lists: given.names("ListClaimMappings")?,
        algorithms,
        expiration_leeway: given.leeway("ExpirationLeeway", LEEWAY)?,
        not_before_leeway: given.leeway("NotBeforeLeeway", LEEWAY)?,
        clock_skew: given.leeway("ClockSkewLeeway", SKEW)?,
    })
}

fn source(given: &mut ConfigReader) -> Result<Source, ConfigError> {
    let keys = given.texts("JWTValidationPubKeys")?;
    let set = (given.text("JWKSURL")?, given.text("JWKSCACert")?);
    let issuer = (
        given.text("OIDCDiscoveryURL")?,
        given.text("OIDCDiscoveryCACert")?,
    );

    let needless = |key, other| Err(ConfigError::Requires { key, other });
    if set.0.is_empty() && !set.1.is_empty() {
        return needless("JWKSCACert", "JWKSURL");
    }
    if issuer.0.is_empty() && !issuer.1.is_empty() {
        return needless("OIDCDiscoveryCACert", "OIDCDiscoveryURL");
    }

    let place = |key, (url, authorities): &(String, String)| {
        let endpoint = HttpsEndpoint::with_schemes(url, authorities, &["https", "http"]);
        endpoint.map_err(|error| ConfigError::Endpoint { key, error })
    };
    match (keys.as_slice(), set.0.as_str(), issuer.0.as_str()) {
        ([_, ..], "", "") => {
            if keys.len() > KEYS_MAX {
                return Err(ConfigError::TooManyPublicKeys(keys.len()));
            }
            let read = |pem: &String| jwks::parse_pem(pem).map_err(ConfigError::PublicKey);
            Ok(Source::Keys(
                keys.iter().map(read).collect::<Result<_, _>>()?,
            ))
        }
        ([], _, "") if !set.0.is_empty() => {
            Ok(Source::Remote(Remote::Set(place("JWKSURL", &set)?)))
        }
        ([], "", _) if !issuer.0.is_empty() => {
            let place = place("OIDCDiscoveryURL", &issuer)?;
            Ok(Source::Remote(Remote::Discovery(place)))
        }
        _ => Err(ConfigError::NotOneKeySource),
    }
}

fn algorithms(names: Vec<String>, source: &Source) -> Result<Vec<Algorithm>, ConfigError> {
    let names = match source {
        _ if !names.is_empty() => names,
        Source::Remote(Remote::Discovery(_)) => vec![ALGORITHM.to_owned()],
        // As in Consul, accept any algorithm that matches the key.
        _ => Algorithm::NAMES.map(str::to_owned).to_vec(),
    };
    let read = |name: String| Algorithm::named(&name).ok_or(ConfigError::UnknownAlgorithm(name));
    names.into_iter().map(read).collect()
}

fn kubernetes(given: &mut ConfigReader) -> Result<Kubernetes, ConfigError> {
    for name in [
        "MapNamespaces",
        "ConsulNamespacePrefix",
        "ConsulNamespaceOverrides",
    ] {
        if given.take(name).is_some_and(|value| !is_empty(&value)) {
            return Err(ConfigError::Namespaces(name));
        }
    }

    let host = given.needed("Host")?;
    let authorities = given.needed("CACert")?;
    let token = given.needed("ServiceAccountJWT")?;
    if token.split('.').count() != 3 || token.contains(char::is_whitespace) {
        return Err(ConfigError::InvalidServiceAccountJwt);
    }

    let url = if host.contains("://") {
        host
    } else {
        format!("https://{host}")
    };
    let api = HttpsEndpoint::read(&url, &authorities)
        .map_err(|error| ConfigError::Endpoint { key: "Host", error })?;
    Ok(Kubernetes {
        api,
        token: Secret(token),
    })
}

/// Reads a JSON object key by key, and reports the keys that were not read. Keys match in any case, as in Go.
pub(super) struct ConfigReader(Map<String, Value>);

impl ConfigReader {
    fn new(config: &str) -> Result<Self, ConfigError> {
        serde_json::from_str(config)
            .map(Self)
            .map_err(|error| ConfigError::NotJson(error.to_string()))
    }

    fn take(&mut self, name: &str) -> Option<Value> {
        let key = self.0.keys().find(|key| key.eq_ignore_ascii_case(name));
        let key = key?.clone();
        self.0.remove(&key).filter(|value| !value.is_null())
    }

    pub(super) fn text(&mut self, name: &'static str) -> Result<String, ConfigError> {
        match self.take(name) {
            None => Ok(String::new()),
            Some(Value::String(text)) => Ok(text),
            Some(_) => Err(wrong_type(name, "a string")),
        }
    }

    pub(super) fn needed(&mut self, name: &'static str) -> Result<String, ConfigError> {
        let text = self.text(name)?;
        if text.is_empty() {
            Err(ConfigError::Missing(name))
        } else {
            Ok(text)
        }
    }

    pub(super) fn switch(
        &mut self,
        name: &'static str,
        default: bool,
    ) -> Result<bool, ConfigError> {
        match self.take(name) {
            None => Ok(default),
            Some(Value::Bool(on)) => Ok(on),
            Some(_) => Err(wrong_type(name, "true or false")),
        }
    }

    /// Flattens the nested object `name` into top-level keys of the form `NAME.FIELD`. Returns whether the object exists.
    pub(super) fn open(&mut self, name: &'static str) -> Result<bool, ConfigError> {
        match self.take(name) {
            None => Ok(false),
            Some(Value::Object(fields)) => {
                let fields = fields.into_iter();
                let fields = fields.map(|(field, value)| (format!("{name}.{field}"), value));
                self.0.extend(fields);
                Ok(true)
            }
            Some(_) => Err(wrong_type(name, "an object")),
        }
    }

    pub(super) fn texts(&mut self, name: &'static str) -> Result<Vec<String>, ConfigError> {
        let wrong = || wrong_type(name, "a list of strings");
        match self.take(name) {
            None => Ok(Vec::new()),
            Some(Value::String(text)) => Ok(Vec::from_iter((!text.is_empty()).then_some(text))),
            Some(value) => serde_json::from_value(value).map_err(|_| wrong()),
        }
    }

    /// Reads a map from claims to field names. Two claims must not map to the same field.
    fn names(&mut self, name: &'static str) -> Result<BTreeMap<String, String>, ConfigError> {
        let Some(value) = self.take(name) else {
            return Ok(BTreeMap::new());
        };
        let names: BTreeMap<String, String> =
            serde_json::from_value(value).map_err(|_| ConfigError::InvalidMappings(name))?;
        let good = |c: char| c.is_ascii_alphanumeric() || matches!(c, '_' | '-');
        for (claim, field) in &names {
            if field.is_empty() || !field.chars().all(good) {
                return Err(ConfigError::InvalidFieldName {
                    key: name,
                    claim: claim.clone(),
                    field: field.clone(),
                });
            }
            if names.values().filter(|other| *other == field).count() > 1 {
                return Err(ConfigError::DuplicateField {
                    key: name,
                    field: field.clone(),
                });
            }
        }
        Ok(names)
    }

    /// Reads a leeway. Zero selects the default, and a negative value disables the leeway.
    fn leeway(&mut self, name: &'static str, default: Duration) -> Result<Duration, ConfigError> {
        let leeway = match self.take(name) {
            None => Duration::ZERO,
            Some(Value::String(text)) if text.is_empty() => Duration::ZERO,
            Some(Value::String(text)) => match duration::parse(&text) {
                Ok(leeway) => leeway,
                Err(duration::ParseError::Negative(_)) => return Ok(Duration::ZERO),
                Err(error) => return Err(ConfigError::InvalidDuration { key: name, error }),
            },
            // Go encodes durations as nanoseconds.
            Some(Value::Number(number)) => match number.as_i64() {
                Some(below) if below < 0 => return Ok(Duration::ZERO),
                Some(nanoseconds @ (0 | 1_000_000..)) => {
                    Duration::from_nanos(nanoseconds.unsigned_abs())
                }
                _ => {
                    return Err(ConfigError::DurationWithoutUnit { key: name, number });
                }
            },
            Some(_) => return Err(wrong_type(name, "a duration, like \"30s\"")),
        };

        Ok(match leeway {
            Duration::ZERO => default,
            leeway => leeway,
        })
    }

    /// Rejects unread keys, unless they are empty: the Go client also sends empty settings for the other auth method types.
    fn end(self, kind: &str) -> Result<(), ConfigError> {
        match self.0.iter().find(|(_, value)| !is_empty(value)) {
            Some((unknown, _)) => Err(ConfigError::UnknownKey {
                key: unknown.clone(),
                kind: kind.to_owned(),
            }),
            None => Ok(()),
        }
    }
}

fn wrong_type(key: &'static str, wanted: &'static str) -> ConfigError {
    ConfigError::WrongType { key, wanted }
}
