//! Fuzz tests of login input.

use super::*;

#[test]
fn fuzzed_jwts_never_panic_and_unsigned_ones_are_refused() {
    let issuer = Issuer::new();
    let keys = issuer.keys("a");
    let settings = settings(&json!({
        "JWTSupportedAlgs": ["ES256", "RS256", "EdDSA"],
        "ClaimMappings": { "team": "team", "/a/b": "deep" },
        "ListClaimMappings": { "groups": "groups" },
    }));
    let claims = json!({ "iat": NOW, "exp": NOW + 9, "team": "web", "groups": ["a"] });
    let good = issuer.sign(&json!({ "alg": "ES256", "kid": "a" }), &claims);
    let signed = good.rsplit_once('.').unwrap().0.to_owned();
    let seeds = [
        good.clone().into_bytes(),
        issuer
            .sign(&json!({ "alg": "RS256" }), &claims)
            .into_bytes(),
        issuer
            .sign(&json!({ "alg": "EdDSA" }), &claims)
            .into_bytes(),
        format!("{}..", base64(r#"{"alg":"none"}"#)).into_bytes(),
    ];

    agent_testing::fuzz::run("bearer-token", &seeds, |bytes| {
        let bearer = String::from_utf8_lossy(bytes);
        match read(&bearer, &keys, &settings) {
            Ok(_) => {
                // Compare only the signed part: the last base64 character of the signature has unused bits.
                assert!(bearer.starts_with(&signed), "{bearer}");
                "taken".to_owned()
            }
            Err(refused) => refused.to_string(),
        }
    });
}

#[test]
fn fuzzed_claims_never_panic() {
    let issuer = Issuer::new();
    let keys = issuer.keys("a");
    let settings = settings(&json!({
        "BoundAudiences": ["x"],
        "ClaimMappings": { "team": "team", "/a/b": "deep" },
        "ListClaimMappings": { "groups": "groups" },
    }));
    let seeds = [
        br#"{"iat":1800000000,"exp":1800000009,"aud":["x"],"team":"web","groups":["a",1]}"#
            .to_vec(),
        br#"{"exp":1e300,"nbf":-1.5,"aud":"x","a":{"b":[{}]}}"#.to_vec(),
    ];
    agent_testing::fuzz::run("bearer-claims", &seeds, |bytes| {
        let head = base64(r#"{"alg":"ES256"}"#);
        let message = format!("{head}.{}", base64(bytes));
        let signed = issuer.key.sign(&issuer.random, message.as_bytes()).unwrap();
        let bearer = format!("{message}.{}", base64(signed));
        match read(&bearer, &keys, &settings) {
            Ok(_) => "taken".to_owned(),
            Err(refused) => refused.to_string(),
        }
    });
}

#[test]
fn fuzzed_key_sets_and_reviews_never_panic() {
    let issuer = Issuer::new();
    let set = json!({ "keys": [issuer.jwk("a"), { "kty": "RSA", "n": "AQAB", "e": "AQAB" }] });
    let token_review_request = json!({ "status": { "authenticated": true, "user": { "username": "system:serviceaccount:a:b", "uid": "u" } } });
    let seeds = [
        set.to_string().into_bytes(),
        token_review_request.to_string().into_bytes(),
    ];
    let settings = settings(&json!({}));
    let bearer = issuer.sign(&json!({ "alg": "ES256" }), &json!({ "iat": NOW }));
    agent_testing::fuzz::run("login-answers", &seeds, |bytes| {
        let set = match parse_jwks(bytes) {
            Ok(keys) => match read(&bearer, &keys, &settings) {
                Ok(_) => "taken".to_owned(),
                Err(refused) => refused.to_string(),
            },
            Err(why) => why.to_string(),
        };
        let reviewed = parse_token_review(bytes).map(|_| "reviewed");
        let named = service_name_annotation(bytes).map(|name| name.is_some());
        format!("{set}, {reviewed:?}, {named:?}")
    });
}
