//! Tests of browser logins: settings, requests to the provider, and validation of its responses.

use url::Url;

use super::*;

fn config(more: &Value) -> Value {
    let mut config = json!({
        "OIDCDiscoveryURL": "https://corp", "OIDCClientID": "me", "OIDCClientSecret": "s:1",
        "AllowedRedirectURIs": ["http://localhost:8550/oidc/callback", "https://ui:8501/ui/oidc/callback"],
    });
    let fields = config.as_object_mut().unwrap();
    fields.extend(more.as_object().unwrap().clone());
    config
}

fn oidc(more: &Value) -> Result<Oidc, ConfigError> {
    match AuthMethodConfig::read("oidc", &config(more).to_string())? {
        AuthMethodConfig::Oidc(oidc) => Ok(*oidc),
        _ => unreachable!("the auth method has type oidc"),
    }
}

fn provider(more: &Value) -> ProviderMetadata {
    let mut metadata = json!({
        "issuer": "https://corp", "jwks_uri": "https://corp/keys",
        "authorization_endpoint": "https://corp/login?tenant=1", "token_endpoint": "https://corp/token",
    });
    let fields = metadata.as_object_mut().unwrap();
    fields.extend(more.as_object().unwrap().clone());
    serde_json::from_value(metadata).unwrap()
}

fn secrets() -> OidcSecrets {
    let secret = |text: &str| Secret(text.to_owned());
    OidcSecrets {
        state: secret("state"),
        nonce: secret("nonce"),
        // The example of RFC 7636, appendix B.
        verifier: secret("dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk"),
    }
}

fn pairs(form: &str) -> BTreeMap<String, String> {
    let pairs = url::form_urlencoded::parse(form.as_bytes());
    pairs.into_owned().collect()
}

#[test]
fn invalid_oidc_settings_are_refused() {
    let key = include_str!("client_key.pem");
    let read = oidc(&json!({})).unwrap();
    assert!(read.uses_pkce && !read.is_verbose);
    assert_eq!(
        read.id_token.algorithms,
        [Algorithm::named("RS256").unwrap()]
    );

    let assertion = |more: Value| {
        let mut assertion = json!({ "PrivateKey": { "PemKey": key } });
        let fields = assertion.as_object_mut().unwrap();
        fields.extend(more.as_object().unwrap().clone());
        json!({ "OIDCClientSecret": "", "OIDCClientAssertion": assertion })
    };
    let read = oidc(&assertion(json!({ "KeyAlgorithm": "RS256" }))).unwrap();
    let ClientProof::Assertion { audience, .. } = read.client_proof else {
        panic!("{:?}", read.client_proof);
    };
    assert_eq!(audience, ["https://corp"]);

    // Go's client sends the settings of the other types, too.
    let empty = json!({ "JWKSURL": "", "JWTValidationPubKeys": null, "BoundIssuer": "", "VerboseOIDCLogging": false });
    assert!(oidc(&empty).is_ok());

    for (more, why) in [
        (json!({ "OIDCClientID": "" }), "OIDCClientID is required"),
        (
            json!({ "OIDCClientSecret": "" }),
            "OIDCClientAssertion is required",
        ),
        (
            json!({ "AllowedRedirectURIs": [] }),
            "AllowedRedirectURIs is required",
        ),
        (
            json!({ "AllowedRedirectURIs": ["x"] }),
            "\"x\" is not a valid URL",
        ),
        (
            json!({ "JWKSURL": "https://x" }),
            "JWKSURL is not a valid setting",
        ),
        (
            json!({ "OIDCDiscoveryURL": "http://x" }),
            "must be an https URL",
        ),
        (
            json!({ "OIDCClientUsePKCE": "no" }),
            "must be true or false",
        ),
        (
            json!({ "OIDCClientAssertion": {} }),
            "are mutually exclusive",
        ),
        (
            assertion(json!({ "KeyAlgorithm": "ES256" })),
            "is not RS256",
        ),
        (assertion(json!({ "PrivateKey": {} })), "PemKey is required"),
        (
            assertion(json!({ "Key": 1 })),
            "OIDCClientAssertion.Key is not a valid setting",
        ),
    ] {
        let said = oidc(&more).unwrap_err().to_string();
        assert!(said.contains(why), "{more}: {said}");
    }
}

#[test]
fn only_allowed_redirect_uris_are_accepted() {
    let oidc = oidc(&json!({})).unwrap();
    for (uri, allowed) in [
        ("http://localhost:8550/oidc/callback", true),
        // Loopback URIs match with any port (RFC 8252).
        ("http://localhost:1234/oidc/callback", true),
        ("http://127.0.0.1:8550/oidc/callback", false),
        ("https://localhost:8550/oidc/callback", false),
        ("http://localhost:8550/other", false),
        ("https://ui:8501/ui/oidc/callback", true),
        ("https://ui:8502/ui/oidc/callback", false),
        ("http://localhost:8550@evil/oidc/callback", false),
        ("", false),
    ] {
        assert_eq!(oidc.allows_redirect(uri), allowed, "{uri}");
    }
}

/// Servers keep thousands of these unauthenticated requests in memory.
#[test]
fn oversized_oidc_start_requests_are_refused() {
    let start = |keys: usize, redirect_uri: String| OidcStart {
        redirect_uri,
        meta: (0..keys)
            .map(|key| (key.to_string(), String::new()))
            .collect(),
        ..OidcStart::default()
    };
    assert_eq!(start(64, "x".repeat(3000)).invalid(), None);
    for (start, why) in [
        (
            start(65, String::new()),
            "Meta has 65 keys; the maximum is 64",
        ),
        (start(0, "x".repeat(4097)), "the request has 4097 bytes"),
    ] {
        let said = start.invalid().unwrap();
        assert!(said.starts_with(why), "{said}");
    }
}

#[test]
fn login_page_url_has_the_required_parameters() {
    let settings = json!({ "OIDCScopes": ["openid", "groups"], "OIDCACRValues": ["a", "b"] });
    let page = |more: &Value| {
        let mut all = settings.clone();
        let fields = all.as_object_mut().unwrap();
        fields.extend(more.as_object().unwrap().clone());
        let page = oidc(&all)
            .unwrap()
            .login_page(&provider(&json!({})), "http://r", &secrets());
        let page = Url::parse(&page.unwrap()).unwrap();
        assert!(page.as_str().starts_with("https://corp/login?tenant=1&"));
        pairs(page.query().unwrap())
    };

    let query = page(&json!({}));
    for (name, value) in [
        ("tenant", "1"),
        ("response_type", "code"),
        ("client_id", "me"),
        ("redirect_uri", "http://r"),
        ("scope", "openid groups"),
        ("state", "state"),
        ("nonce", "nonce"),
        ("acr_values", "a b"),
        ("code_challenge_method", "S256"),
        (
            "code_challenge",
            "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM",
        ),
    ] {
        assert_eq!(query[name], value, "{name}");
    }

    assert!(!page(&json!({ "OIDCClientUsePKCE": false })).contains_key("code_challenge"));
    let missing = provider(&json!({ "authorization_endpoint": null }));
    let why = oidc(&json!({}))
        .unwrap()
        .login_page(&missing, "http://r", &secrets());
    assert!(
        why.unwrap_err()
            .to_string()
            .contains("has no authorization_endpoint")
    );
}

#[test]
fn token_request_uses_client_authentication_that_the_provider_supports() {
    let request = |settings: &Value, metadata: &Value| {
        let verifier = &secrets().verifier;
        let oidc = oidc(settings).unwrap();
        oidc.token_request(&provider(metadata), ("c", "http://r", verifier), "id", NOW)
    };
    let basic = request(&json!({}), &json!({}));
    assert_eq!(basic.basic_auth.as_deref(), Some("me:s%3A1"));
    let form = pairs(&basic.form);
    assert_eq!(form["grant_type"], "authorization_code");
    assert_eq!((&*form["code"], &*form["redirect_uri"]), ("c", "http://r"));
    assert_eq!(form["code_verifier"], secrets().verifier.0);
    assert!(!form.contains_key("client_secret"));

    let post = json!({ "token_endpoint_auth_methods_supported": ["client_secret_post"] });
    let posted = request(&json!({}), &post);
    assert_eq!(posted.basic_auth, None);
    assert_eq!(pairs(&posted.form)["client_secret"], "s:1");

    let signed = json!({
        "OIDCClientSecret": "", "OIDCClientUsePKCE": false,
        "OIDCClientAssertion": { "PrivateKey": { "PemKey": include_str!("client_key.pem") } },
    });
    let signed = request(&signed, &post);
    let form = pairs(&signed.form);
    assert_eq!(signed.basic_auth, None);
    assert_eq!(form["client_assertion"].split('.').count(), 3);
    assert!(!form.contains_key("client_secret") && !form.contains_key("code_verifier"));
}

#[test]
fn id_token_must_match_the_client_id_and_nonce() {
    let oidc = oidc(&json!({})).unwrap();
    let check = |more: &Value| {
        let mut claims = json!({ "aud": "me", "nonce": "nonce", "exp": NOW });
        let fields = claims.as_object_mut().unwrap();
        fields.extend(more.as_object().unwrap().clone());
        oidc.check_id_token(fields, &secrets().nonce)
    };
    assert_eq!(check(&json!({})), Ok(()));
    assert_eq!(check(&json!({ "aud": ["x", "me"], "azp": "me" })), Ok(()));
    for (claims, why) in [
        (json!({ "nonce": "other" }), "nonce does not match"),
        (json!({ "nonce": null }), "nonce does not match"),
        (json!({ "aud": "x" }), "does not include OIDCClientID"),
        (json!({ "azp": "x" }), "does not include OIDCClientID"),
        (json!({ "exp": null }), "no expiration time"),
    ] {
        let said = check(&claims).unwrap_err().to_string();
        assert!(said.contains(why), "{claims}: {said}");
    }
}

#[test]
fn userinfo_claims_are_added_only_for_the_same_subject() {
    let claims = json!({ "sub": "ann" });
    let mut claims = claims.as_object().unwrap().clone();
    let other = br#"{"sub": "bob", "groups": ["ops"]}"#;
    assert!(add_userinfo(&mut claims, other).is_err());
    assert!(add_userinfo(&mut claims, b"eyJhbGciOi").is_err());
    assert_eq!(claims.len(), 1);
    assert_eq!(
        add_userinfo(&mut claims, br#"{"sub": "ann", "groups": ["dev"]}"#),
        Ok(())
    );
    assert_eq!(claims["groups"], json!(["dev"]));
}

#[test]
fn tokens_are_named_by_the_format_of_their_auth_method() {
    let identity = Identity {
        fields: json!({}),
        variables: BTreeMap::from([("value.name".to_owned(), "Ann Ö".to_owned())]),
    };
    let name = |format: Option<&str>| {
        let mut config = config(&json!({ "ClaimMappings": { "n": "name", "x": "missing" } }));
        if let Some(format) = format {
            config[AclMethod::TOKEN_NAME_FORMAT] = json!(format);
        }
        let method = AclMethod {
            name: "corp".into(),
            kind: "oidc".into(),
            config: config.to_string(),
            ..AclMethod::default()
        };
        AuthMethodConfig::of(&method).map(|_| token_name(&method, &identity))
    };

    assert_eq!(name(None), Ok("oidc-corp".to_owned()));
    let format = "${auth_method_name}: ${value.name}${value.missing}";
    assert_eq!(name(Some(format)), Ok("corp: Ann Ö".to_owned()));
    let long = name(Some(&"${value.name}".repeat(50))).unwrap();
    assert!((250..=256).contains(&long.len()), "{long}");
    let why = name(Some("${value.nope}")).unwrap_err();
    let known = "auth_method_type, auth_method_name, value.name, value.missing";
    assert_eq!(
        why.to_string(),
        format!("TokenNameFormat: unknown variable value.nope; available: {known}")
    );
}
