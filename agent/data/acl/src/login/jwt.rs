//! Verifies JSON Web Tokens (RFC 7519) and maps their claims.

use std::collections::BTreeMap;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Validation, decode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use super::jwks::{Key, Material};
use super::{Algorithm, BEARER_BYTES_MAX, BearerError, Error, Identity, Jwt, jwt_crypto};

/// The claims of a JWT by name.
pub type Claims = Map<String, Value>;

/// Why a JWT was refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum JwtError {
    /// No known key verifies the JWT. The issuer may have published a new key.
    #[error("the token is not signed by a key of the auth method")]
    UnknownKey,
    /// The JWT is invalid regardless of the key.
    #[error(transparent)]
    Bearer(#[from] BearerError),
}

/// The header of a JWT.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JwtHeader {
    algorithm: Algorithm,
    key_id: Option<String>,
}

impl JwtHeader {
    /// Parses the header, before any key is fetched.
    ///
    /// # Errors
    /// When `bearer` is not a JWT, or uses an algorithm that the auth method does not accept.
    pub fn read(bearer: &str, settings: &Jwt) -> Result<Self, Error> {
        #[derive(Deserialize)]
        struct RawHeader {
            alg: Option<String>,
            kid: Option<String>,
            crit: Option<Value>,
        }

        if bearer.len() > BEARER_BYTES_MAX {
            return Err(BearerError::TooLong.into());
        }
        let parts: Vec<_> = bearer.split('.').collect();
        let [head, _, _] = parts.as_slice() else {
            return Err(BearerError::NotThreeParts.into());
        };

        let decoded = URL_SAFE_NO_PAD.decode(head).ok();
        let sent = decoded.and_then(|json| serde_json::from_slice::<RawHeader>(&json).ok());
        let sent = sent.ok_or(BearerError::InvalidHeader)?;
        if sent.crit.is_some() {
            return Err(BearerError::CriticalExtension.into());
        }

        let named = sent.alg.as_deref().unwrap_or("none");
        let taken = |allowed: &&Algorithm| Algorithm::named(named) == Some(**allowed);
        let Some(algorithm) = settings.algorithms.iter().find(taken) else {
            return Err(Error::Bearer(BearerError::WrongAlgorithm {
                found: named.to_owned(),
                accepted: settings.algorithms.clone(),
            }));
        };
        Ok(Self {
            algorithm: *algorithm,
            key_id: sent.kid,
        })
    }

    /// Verifies the JWT at time `unix_s` and returns its claims. With `issuer`, only JWTs of this issuer are accepted.
    ///
    /// # Errors
    /// When the signature, issuer, audience or validity period is not accepted.
    pub fn claims(
        &self,
        bearer: &str,
        keys: &[Key],
        settings: &Jwt,
        issuer: Option<&str>,
        unix_s: u64,
    ) -> Result<Claims, JwtError> {
        let claims = self.verified(bearer, keys)?;
        check_issuer(&claims, settings, issuer)?;
        check_audience(&claims, settings)?;
        check_times(&claims, settings, unix_s)?;
        Ok(claims)
    }

    /// Verifies the signature and returns the claims.
    fn verified(&self, bearer: &str, keys: &[Key]) -> Result<Claims, JwtError> {
        for key in keys {
            if !key.fits(self.algorithm, self.key_id.as_deref()) {
                continue;
            }
            if let Some(claims) = self.signed_claims(bearer, key)? {
                return Ok(claims);
            }
        }
        // Report an unknown key even if a key ID matched: an issuer may replace a key and keep its ID.
        Err(JwtError::UnknownKey)
    }

    /// Returns the claims, or `None` if the JWT was not signed with this key.
    fn signed_claims(&self, bearer: &str, key: &Key) -> Result<Option<Claims>, BearerError> {
        match (key.material(), self.algorithm) {
            (Material::Library(key), Algorithm::Library(algorithm)) => {
                jwt_crypto::install();
                // The caller checks the claims against the auth method's configuration.
                let mut validation = Validation::new(algorithm);
                validation.required_spec_claims.clear();
                validation.validate_exp = false;
                validation.validate_nbf = false;
                validation.validate_aud = false;
                match decode::<Claims>(bearer, key, &validation) {
                    Ok(token) => Ok(Some(token.claims)),
                    Err(error) if matches!(error.kind(), ErrorKind::InvalidSignature) => Ok(None),
                    Err(error) => Err(BearerError::Malformed(error.to_string())),
                }
            }
            (Material::P521(key), Algorithm::Es512) => {
                let payload = key.verified_payload(bearer);
                let claims = payload.map(|payload| serde_json::from_slice(&payload));
                claims
                    .transpose()
                    .map_err(|error| BearerError::Malformed(error.to_string()))
            }
            _ => Ok(None),
        }
    }
}

fn check_issuer(claims: &Claims, settings: &Jwt, issuer: Option<&str>) -> Result<(), BearerError> {
    let bound = settings.issuer.as_str();
    let bound = (!bound.is_empty()).then_some(bound);
    let said = claims.get("iss").and_then(Value::as_str).unwrap_or("");
    match bound
        .into_iter()
        .chain(issuer)
        .find(|wanted| *wanted != said)
    {
        Some(wanted) => Err(BearerError::WrongIssuer {
            found: said.to_owned(),
            accepted: wanted.to_owned(),
        }),
        None => Ok(()),
    }
}

/// The audiences of a JWT (`aud`).
pub(super) fn audiences(claims: &Claims) -> Vec<&str> {
    match claims.get("aud") {
        Some(Value::String(audience)) => vec![audience.as_str()],
        Some(Value::Array(list)) => list.iter().filter_map(Value::as_str).collect(),
        _ => Vec::new(),
    }
}

fn check_audience(claims: &Claims, settings: &Jwt) -> Result<(), BearerError> {
    let said = audiences(claims);
    let found = || said.iter().map(|&audience| audience.to_owned()).collect();
    if settings.audiences.is_empty() {
        // No audiences are configured. Reject a JWT that has one, because it may be meant for another application.
        return if said.is_empty() || settings.are_id_tokens {
            Ok(())
        } else {
            Err(BearerError::UnexpectedAudience(found()))
        };
    }
    if settings
        .audiences
        .iter()
        .any(|audience| said.contains(&audience.as_str()))
    {
        Ok(())
    } else {
        Err(BearerError::WrongAudience {
            found: found(),
            accepted: settings.audiences.clone(),
        })
    }
}

/// Reads a time claim as whole seconds since the Unix epoch. Any fraction is discarded.
fn time(claims: &Claims, name: &'static str) -> Result<Option<i64>, BearerError> {
    match claims.get(name) {
        None | Some(Value::Null) => Ok(None),
        Some(Value::Number(number)) => Ok(number.as_f64().map(|seconds| seconds as i64)),
        // Ignoring a malformed time claim could make the JWT valid forever.
        Some(_) => Err(BearerError::NotTimestamp(name)),
    }
}

fn check_times(claims: &Claims, settings: &Jwt, unix_s: u64) -> Result<(), BearerError> {
    let seconds = |leeway: Duration| i64::try_from(leeway.as_secs()).unwrap_or(i64::MAX);
    let issued = time(claims, "iat")?;
    let begins = time(claims, "nbf")?;
    let ends = time(claims, "exp")?;
    if issued.or(begins).or(ends).is_none() {
        return Err(BearerError::NoTimeClaim);
    }

    let ends = ends.unwrap_or_else(|| {
        let from = issued.max(begins).unwrap_or(0);
        from.saturating_add(seconds(settings.expiration_leeway))
    });
    let begins = begins
        .or(issued)
        .unwrap_or_else(|| ends.saturating_sub(seconds(settings.not_before_leeway)));

    let now = i64::try_from(unix_s).unwrap_or(i64::MAX);
    let skew = seconds(settings.clock_skew);
    if now.saturating_sub(skew) > ends {
        let seconds = now.saturating_sub(ends);
        return Err(BearerError::Expired { seconds });
    }
    if now.saturating_add(skew) < begins {
        let seconds = begins.saturating_sub(now);
        return Err(BearerError::NotYetValid { seconds });
    }
    if let Some(issued) = issued
        && now.saturating_add(skew) < issued
    {
        let seconds = issued.saturating_sub(now);
        return Err(BearerError::IssuedInFuture { seconds });
    }
    Ok(())
}

/// Looks up a claim by name. A name that starts with a slash is a JSON Pointer (RFC 6901).
fn claim<'a>(claims: &'a Claims, name: &str) -> Option<&'a Value> {
    let mut path = name.strip_prefix('/').map(|rest| rest.splitn(2, '/'));
    let found = match &mut path {
        None => claims.get(name),
        Some(parts) => {
            let first = parts.next().unwrap_or("");
            let first = claims.get(&first.replace("~1", "/").replace("~0", "~"))?;
            match parts.next() {
                Some(rest) => first.pointer(&format!("/{rest}")),
                None => Some(first),
            }
        }
    };
    found.filter(|value| !value.is_null())
}

/// Converts a scalar JSON value to a string.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        Value::Bool(value) => Some(value.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// The identity that verified claims describe.
///
/// # Errors
/// When a mapped claim is not a scalar, or a mapped list claim is not a list of scalars.
pub fn identity_of(claims: &Claims, settings: &Jwt) -> Result<Identity, Error> {
    let mut values = Map::new();
    let mut lists = Map::new();
    let mut variables = BTreeMap::new();
    for (name, field) in &settings.claims {
        // As in Consul, a missing claim is an empty string in bind names, but stays missing for selectors.
        let variable: &mut String = variables.entry(format!("value.{field}")).or_default();
        if let Some(value) = claim(claims, name) {
            *variable = text(value).ok_or_else(|| BearerError::ClaimNotScalar(name.clone()))?;
            values.insert(field.clone(), json!(variable));
        }
    }

    for (name, field) in &settings.lists {
        let list = match claim(claims, name) {
            None => continue,
            Some(Value::Array(list)) => list.iter().map(text).collect(),
            Some(single) => text(single).map(|text| vec![text]),
        };
        let list: Vec<String> = list.ok_or_else(|| BearerError::ClaimNotList(name.clone()))?;
        lists.insert(field.clone(), json!(list));
    }

    Ok(Identity {
        fields: json!({ "value": values, "list": lists }),
        variables,
    })
}
