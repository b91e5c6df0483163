//! Tests of bearer token verification and auth method configuration.

use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde::Deserialize;
use serde_json::json;

use super::*;
use agent_state::{
    AclBindingRule, AclCommand, AclGrants, AclPolicy, AclRole, Command, Outcome, Stamped, Store,
};

const NOW: u64 = 1_800_000_000;

mod claims;
mod fuzz;
mod oidc;
mod rules;

/// A test issuer that signs bearer tokens.
pub(super) struct Issuer {
    key: EcdsaKeyPair,
    random: SystemRandom,
}

pub(super) fn base64(bytes: impl AsRef<[u8]>) -> String {
    use ::base64::Engine as _;
    ::base64::engine::general_purpose::URL_SAFE_NO_PAD.encode(bytes)
}

impl Issuer {
    pub(super) fn new() -> Self {
        let random = SystemRandom::new();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pkcs8 = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        let key = EcdsaKeyPair::from_pkcs8(algorithm, pkcs8.as_ref(), &random).unwrap();
        Self { key, random }
    }

    /// The issuer's public key as a JSON Web Key.
    pub(super) fn jwk(&self, id: &str) -> Value {
        let point = self.key.public_key().as_ref();
        json!({
            "kty": "EC", "crv": "P-256", "use": "sig", "alg": "ES256", "kid": id,
            "x": base64(&point[1..33]), "y": base64(&point[33..]),
        })
    }

    pub(super) fn keys(&self, id: &str) -> Vec<Key> {
        parse_jwks(json!({ "keys": [self.jwk(id)] }).to_string().as_bytes()).unwrap()
    }

    pub(super) fn sign(&self, head: &Value, claims: &Value) -> String {
        let message = format!(
            "{}.{}",
            base64(head.to_string()),
            base64(claims.to_string())
        );
        let signed = self.key.sign(&self.random, message.as_bytes()).unwrap();
        format!("{message}.{}", base64(signed))
    }
}

/// JWT settings with a JWKS URL that is never fetched.
pub(super) fn settings(more: &Value) -> Jwt {
    let mut config = json!({ "JWKSURL": "https://x/keys", "JWTSupportedAlgs": ["ES256"] });
    let fields = config.as_object_mut().unwrap();
    fields.extend(more.as_object().unwrap().clone());
    match AuthMethodConfig::read("jwt", &config.to_string()).unwrap() {
        AuthMethodConfig::Jwt(jwt) => *jwt,
        _ => unreachable!("the auth method has type jwt"),
    }
}

/// Verifies a bearer token and returns its identity.
pub(super) fn read(bearer: &str, keys: &[Key], settings: &Jwt) -> Result<Identity, JwtError> {
    let refused = |error: Error| match error {
        Error::Bearer(error) => JwtError::Bearer(error),
        Error::Provider(error) => panic!("no provider is involved: {error}"),
    };
    let head = JwtHeader::read(bearer, settings).map_err(refused)?;
    let claims = head.claims(bearer, keys, settings, None, NOW)?;
    identity_of(&claims, settings).map_err(refused)
}

#[test]
fn signatures_verify_only_with_their_own_key() {
    #[derive(Deserialize)]
    struct Vector {
        alg: String,
        key: String,
        token: String,
    }

    let vectors: Vec<Vector> = serde_json::from_str(include_str!("tests/vectors.json")).unwrap();
    assert_eq!(vectors.len(), 10);
    for Vector { alg, key, token } in &vectors {
        let config = json!({ "JWTValidationPubKeys": [key], "JWTSupportedAlgs": [alg] });
        let read_settings = AuthMethodConfig::read("jwt", &config.to_string());
        let AuthMethodConfig::Jwt(jwt) = read_settings.unwrap() else {
            unreachable!("the auth method has type jwt");
        };
        let Source::Keys(keys) = &jwt.source else {
            unreachable!("the auth method has static keys");
        };

        assert!(read(token, keys, &jwt).is_ok(), "{alg}");
        let (message, signature) = token.rsplit_once('.').unwrap();
        let other = if signature.starts_with('A') { "B" } else { "A" };
        let changed = format!("{message}.{other}{}", &signature[1..]);
        assert!(matches!(
            read(&changed, keys, &jwt),
            Err(JwtError::UnknownKey)
        ));
        for other in vectors.iter().filter(|other| other.key != *key) {
            if let Ok(key) = jwks::parse_pem(&other.key) {
                assert!(read(token, &[key], &jwt).is_err(), "{alg} by {}", other.alg);
            }
        }
    }
}

/// Uses the expired example tokens of RFC 7515 (appendices A.2 and A.3), with their keys in JWKS form.
#[test]
fn example_jwts_from_the_rfc_are_verified() {
    let payload = "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";
    let by_point = format!(
        "eyJhbGciOiJFUzI1NiJ9.{payload}.DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q"
    );
    let by_number = format!(
        "eyJhbGciOiJSUzI1NiJ9.{payload}.cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw"
    );
    let keys = parse_jwks(br#"{"keys":[
        {"kty":"EC","crv":"P-256","x":"f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU","y":"x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"},
        {"kty":"RSA","e":"AQAB","n":"ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSXndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ"}
    ]}"#).unwrap();
    let settings = settings(&json!({ "JWTSupportedAlgs": ["ES256", "RS256"] }));
    for bearer in [by_point, by_number] {
        let why = read(&bearer, &keys, &settings).unwrap_err();
        let age = NOW - 1_300_819_380;
        assert!(matches!(why, JwtError::Bearer(BearerError::Expired { .. })));
        assert_eq!(why.to_string(), format!("it expired {age} s ago"));
        let head = JwtHeader::read(&bearer, &settings).unwrap();
        let then = head.claims(&bearer, &keys, &settings, Some("joe"), 1_300_819_380);
        assert!(then.is_ok(), "{then:?}");
    }
}

#[test]
fn key_set_yields_only_usable_keys() {
    let usable = Issuer::new();
    let other = Issuer::new();
    let mut to_encrypt = other.jwk("enc");
    to_encrypt["use"] = json!("enc");
    let mut torn = other.jwk("torn");
    torn["x"] = json!("?");
    let set = json!({ "keys": [
        { "kty": "oct", "k": base64("secret"), "kid": "oct" },
        { "kty": "EC", "crv": "P-521", "x": "AA", "y": "AA", "kid": "large" },
        { "kty": "new", "kid": "new" },
        5, to_encrypt, torn, usable.jwk("one"),
    ] });
    let keys = parse_jwks(set.to_string().as_bytes()).unwrap();
    assert_eq!(keys.len(), 1, "{keys:?}");

    for (bad, why) in [
        ("{", "cannot be parsed"),
        ("{}", "no \"keys\" list"),
        (
            r#"{"keys":[]}"#,
            "contains no RSA, P-256, P-384, P-521 or Ed25519 public key",
        ),
        (
            r#"{"keys":[{"kty":"oct","k":"AAAA"}]}"#,
            "contains no RSA, P-256, P-384, P-521 or Ed25519 public key",
        ),
    ] {
        let said = parse_jwks(bad.as_bytes()).unwrap_err().to_string();
        assert!(said.contains(why), "{said}");
    }
}

#[test]
fn empty_alg_use_and_kid_fields_do_not_restrict_a_jwk() {
    let issuer = Issuer::new();
    let bearer = issuer.sign(
        &json!({ "alg": "ES256", "kid": "a" }),
        &json!({ "iat": NOW }),
    );
    for field in ["alg", "use", "kid"] {
        let mut jwk = issuer.jwk("a");
        jwk[field] = json!("");
        let keys = parse_jwks(json!({ "keys": [jwk] }).to_string().as_bytes()).unwrap();
        assert!(
            read(&bearer, &keys, &settings(&json!({}))).is_ok(),
            "{field}"
        );
    }
}

#[test]
fn jwk_verifies_only_tokens_that_match_its_key_id_and_algorithm() {
    let issuer = Issuer::new();
    let claims = json!({ "iat": NOW });
    let settings = settings(&json!({}));
    let with_id = issuer.sign(&json!({ "alg": "ES256", "kid": "a" }), &claims);
    assert!(read(&with_id, &issuer.keys("a"), &settings).is_ok());
    let unknown = read(&with_id, &issuer.keys("b"), &settings);
    assert!(matches!(unknown, Err(JwtError::UnknownKey)));
    let replaced = read(&with_id, &Issuer::new().keys("a"), &settings);
    assert!(matches!(replaced, Err(JwtError::UnknownKey)));
    let without = issuer.sign(&json!({ "alg": "ES256" }), &claims);
    assert!(read(&without, &issuer.keys("a"), &settings).is_ok());
    let mut jwk = issuer.jwk("a");
    jwk["alg"] = json!("ES384");
    let keys = parse_jwks(json!({ "keys": [jwk] }).to_string().as_bytes()).unwrap();
    assert!(read(&without, &keys, &settings).is_err());
}

#[test]
fn valid_auth_method_configs_are_parsed_and_invalid_ones_refused() {
    let set = |more: &str| format!(r#"{{"JWKSURL": "https://x/k?v=1"{more}}}"#);
    let AuthMethodConfig::Jwt(read) = AuthMethodConfig::read("jwt", &set("")).unwrap() else {
        unreachable!("the auth method has type jwt");
    };
    assert_eq!(read.algorithms.len(), Algorithm::NAMES.len());
    let Source::Remote(Remote::Set(place)) = &read.source else {
        unreachable!("the auth method has a JWKS URL");
    };
    assert_eq!(
        (place.address.as_str(), place.path.as_str()),
        ("https://x:443", "/k?v=1")
    );

    for (kind, config, why) in [
        ("jwt", "{}".to_owned(), "exactly one of"),
        (
            "jwt",
            set(r#", "OIDCDiscoveryURL": "https://y""#),
            "exactly one of",
        ),
        (
            "jwt",
            set(r#", "JWTValidationPubKeys": ["x"]"#),
            "exactly one of",
        ),
        (
            "jwt",
            r#"{"JWTValidationPubKeys": ["x"]}"#.to_owned(),
            "JWTValidationPubKeys contains a key that cannot be used",
        ),
        ("jwt", r#"{"JWKSURL": "ftp://x"}"#.to_owned(), "https"),
        (
            "jwt",
            r#"{"JWKSURL": "x"}"#.to_owned(),
            "is not a valid URL",
        ),
        (
            "jwt",
            r#"{"JWKSURL": "https://a:b@x"}"#.to_owned(),
            "must not contain credentials",
        ),
        (
            "jwt",
            set(r#", "JWKSCACert": "x""#),
            "there is no certificate",
        ),
        (
            "jwt",
            set(r#", "OIDCDiscoveryCACert": "x""#),
            "OIDCDiscoveryCACert requires OIDCDiscoveryURL",
        ),
        ("jwt", set(r#", "JWTSupportedAlgs": ["none"]"#), "\"none\""),
        (
            "jwt",
            set(r#", "JWTSupportedAlgs": ["HS256"]"#),
            "\"HS256\"",
        ),
        ("jwt", set(r#", "BoundAudiences": 5"#), "list of strings"),
        ("jwt", set(r#", "ClaimMappings": {"a": "b c"}"#), "\"b c\""),
        (
            "jwt",
            set(r#", "ClaimMappings": {"a": "x", "b": "x"}"#),
            "two claims to \"x\"",
        ),
        ("jwt", set(r#", "ExpirationLeeway": 30"#), "\"30s\""),
        ("jwt", set(r#", "ClockSkewLeeway": "5""#), "missing unit"),
        ("jwt", set(r#", "OIDCClientID": "x""#), "OIDCClientID"),
        ("jwt", "[]".to_owned(), "Config:"),
        ("oidc", "{}".to_owned(), "OIDCDiscoveryURL is required"),
        ("aws-iam", "{}".to_owned(), "\"aws-iam\""),
        ("kubernetes", "{}".to_owned(), "Host is required"),
        (
            "kubernetes",
            r#"{"Host": "x", "CACert": "y"}"#.to_owned(),
            "ServiceAccountJWT is required",
        ),
        (
            "kubernetes",
            r#"{"Host": "x", "CACert": "y", "ServiceAccountJWT": "z"}"#.to_owned(),
            "not a JWT",
        ),
        (
            "kubernetes",
            r#"{"Host": "x", "MapNamespaces": true}"#.to_owned(),
            "Enterprise",
        ),
    ] {
        let said = AuthMethodConfig::read(kind, &config)
            .unwrap_err()
            .to_string();
        assert!(said.contains(why), "{config}: {said}");
    }
}

#[test]
fn plain_http_jwks_url_is_refused_unless_loopback_or_explicitly_allowed() {
    for (url, is_secure) in [
        ("https://x/keys", true),
        ("http://localhost/keys", true),
        ("http://127.0.0.2:81/keys", true),
        ("http://[::1]/keys", true),
        ("http://localhost.example/keys", false),
        ("http://127.0.0.1.example/keys", false),
        ("http://192.0.2.1/keys", false),
    ] {
        let config = AuthMethodConfig::read("jwt", &json!({ "JWKSURL": url }).to_string()).unwrap();
        let endpoint = config.key_endpoint().unwrap();
        assert_eq!(endpoint.check_secure(false).is_ok(), is_secure, "{url}");
        assert_eq!(endpoint.check_secure(true), Ok(()), "{url}");
        // An HTTPS issuer must not refer to a plain HTTP key endpoint.
        assert_eq!(
            endpoint.with_url("http://localhost/").is_ok(),
            endpoint.is_plain()
        );
    }
}

#[test]
fn es512_jwk_verifies_without_leading_zeros_in_its_coordinates() {
    use p521::ecdsa::{Signature, SigningKey, signature::Signer as _};

    // The x coordinate of the curve's generator, which is this key's point, begins with a zero byte.
    let mut scalar = [0; 66];
    scalar[65] = 1;
    let key = SigningKey::from_slice(&scalar).unwrap();
    let point = key.verifying_key().to_sec1_point(false);
    let (x, y) = point.as_bytes()[1..].split_at(66);
    let x = x.strip_prefix(&[0]).unwrap();
    let jwk =
        json!({ "kty": "EC", "crv": "P-521", "alg": "ES512", "x": base64(x), "y": base64(y) });
    let keys = parse_jwks(json!({ "keys": [jwk] }).to_string().as_bytes()).unwrap();
    let claims = json!({ "iat": NOW }).to_string();
    let message = format!("{}.{}", base64(r#"{"alg":"ES512"}"#), base64(claims));
    let signature: Signature = key.sign(message.as_bytes());
    let bearer = format!("{message}.{}", base64(signature.to_bytes()));
    let settings = settings(&json!({ "JWTSupportedAlgs": ["ES512"] }));
    assert!(read(&bearer, &keys, &settings).is_ok());
}

#[test]
fn token_reviews_are_parsed() {
    let answer = |status: Value| {
        parse_token_review(json!({ "status": status }).to_string().as_bytes())
            .map_err(|why| why.clone())
    };
    let user =
        |name: &str| json!({ "authenticated": true, "user": { "username": name, "uid": "u" } });
    let good = answer(user("system:serviceaccount:prod:web")).unwrap();
    let identity = Identity::from(good.clone());
    assert_eq!(identity.variables["serviceaccount.name"], "web");
    assert_eq!(identity.fields["serviceaccount"]["namespace"], "prod");

    for (status, why) in [
        (user("system:node:n1"), "not a service account"),
        (
            user("system:serviceaccount:prod:../x"),
            "not a service account",
        ),
        (
            user("system:serviceaccount:prod:web:more"),
            "not a service account",
        ),
        (
            json!({ "authenticated": false }),
            "did not authenticate the token",
        ),
        (
            json!({ "authenticated": false, "error": "expired" }),
            "rejected the token: expired",
        ),
        (json!({}), "did not authenticate the token"),
    ] {
        let said = answer(status).unwrap_err().to_string();
        assert!(said.contains(why), "{said}");
    }

    assert!(
        parse_token_review(b"<html>")
            .unwrap_err()
            .to_string()
            .contains("cannot parse")
    );

    let api = HttpsEndpoint::read("https://k:6443/base/", "").unwrap();
    assert_eq!(
        service_account_endpoint(&api, &good).path,
        "/base/api/v1/namespaces/prod/serviceaccounts/web"
    );
    let account = r#"{"metadata":{"annotations":{"consul.hashicorp.com/service-name":"shop"}}}"#;
    assert_eq!(
        service_name_annotation(account.as_bytes()),
        Ok(Some("shop".to_owned()))
    );
    assert_eq!(service_name_annotation(b"{}"), Ok(None));
}

#[test]
fn oversized_login_requests_are_refused() {
    let login = |bearer: usize, meta: usize| {
        let login = Login {
            bearer: Secret("x".repeat(bearer)),
            meta: BTreeMap::from([("a".to_owned(), "b".repeat(meta))]),
            ..Login::default()
        };
        login.invalid().is_some()
    };
    assert!(!login(BEARER_BYTES_MAX, META_BYTES_MAX - 1));
    assert!(login(BEARER_BYTES_MAX + 1, 0) && login(0, META_BYTES_MAX));
}
