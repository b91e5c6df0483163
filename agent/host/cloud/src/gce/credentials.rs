//! Access tokens of Google Cloud, in the order of its Application Default Credentials.

use std::path::Path;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hyper::Method;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use serde::Deserialize;
use serde_json::json;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::pki_types::pem::PemObject as _;
use url::Url;

use crate::api::{self, Context};
use crate::transport::Answer;
use agent_env::text_file;

const TOKEN_URL: &str = "https://oauth2.googleapis.com/token";
const SCOPE: &str = "https://www.googleapis.com/auth/compute.readonly";

/// Variable with the host of the metadata server, as in Google's libraries.
const METADATA_HOST: &str = "GCE_METADATA_HOST";

/// Why there is no access token, or no project.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the project is unknown, set project_name: {0}")]
    FindProject(#[source] Box<Error>),
    #[error("no credentials: give the instance a service account, or set credentials_file: {0}")]
    ServiceAccount(#[source] Box<Error>),
    #[error("{METADATA_HOST} must be HOST or HOST:PORT")]
    ParseMetadataHost,
    #[error("no access token for the credentials in {file}: {source}")]
    UseFile { file: String, source: Box<Error> },
    #[error(transparent)]
    ReadFile(Box<text_file::Error>),
    #[error("the file must be a JSON key of the type service_account or authorized_user")]
    ParseFile,
    #[error("private_key is not an RSA key of at least 2048 bits in PEM format")]
    Sign,
    #[error(transparent)]
    Request(#[from] api::Error),
}

/// A file with credentials.
#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum File {
    ServiceAccount {
        client_email: String,
        private_key: String,
        private_key_id: Option<String>,
        token_uri: Option<String>,
    },
    /// The format that `gcloud auth application-default login` writes.
    AuthorizedUser {
        client_id: String,
        client_secret: String,
        refresh_token: String,
        token_uri: Option<String>,
    },
}

/// The project of this instance.
pub(super) async fn own_project(context: &Context<'_>) -> Result<String, Error> {
    let answer = metadata(context, &["project", "project-id"]).await;
    let (_, answer) = answer.map_err(|error| Error::FindProject(Box::new(error)))?;
    Ok(String::from_utf8_lossy(&answer.body).trim().to_owned())
}

/// A token for `file`, for the default file, or else for the service account of this instance.
pub(super) async fn access_token(
    context: &Context<'_>,
    file: Option<&str>,
) -> Result<String, Error> {
    let of_gcloud = || {
        let path = format!(
            "{}/.config/gcloud/application_default_credentials.json",
            (context.env)("HOME")?
        );
        Path::new(&path).exists().then_some(path)
    };
    let file = file
        .map(str::to_owned)
        .or_else(|| (context.env)("GOOGLE_APPLICATION_CREDENTIALS"));
    if let Some(file) = file.or_else(of_gcloud) {
        let token = token_for_file(context, &file).await;
        return token.map_err(|error| Error::UseFile {
            file,
            source: Box::new(error),
        });
    }

    let answer = metadata(
        context,
        &["instance", "service-accounts", "default", "token"],
    )
    .await;
    let (url, answer) = answer.map_err(|error| Error::ServiceAccount(Box::new(error)))?;
    Ok(api::access_token(&url, &answer)?)
}

async fn metadata(context: &Context<'_>, path: &[&str]) -> Result<(Url, Answer), Error> {
    let host = (context.env)(METADATA_HOST);
    let host = host.as_deref().unwrap_or("169.254.169.254");
    let base = Url::parse(&format!("http://{host}/computeMetadata/v1"));
    let base = base.map_err(|_| Error::ParseMetadataHost)?;
    let url = api::below(&base, path, &[]);
    let headers = [("metadata-flavor", "Google".to_owned())];
    let answer = context
        .for_metadata()
        .send(Method::GET, &url, &headers, "", None)
        .await?;
    Ok((url, answer))
}

async fn token_for_file(context: &Context<'_>, path: &str) -> Result<String, Error> {
    let text = text_file::read(path).map_err(|error| Error::ReadFile(Box::new(error)))?;
    // Drop the parser's error, because it could quote a secret.
    let file = serde_json::from_str(&text).map_err(|_| Error::ParseFile)?;
    let (File::ServiceAccount { token_uri, .. } | File::AuthorizedUser { token_uri, .. }) = &file;
    let token_uri = token_uri.as_deref().unwrap_or(TOKEN_URL);
    let url = api::confidential("token_uri", api::http_url("token_uri", token_uri)?)?;

    let token = match &file {
        File::ServiceAccount {
            client_email,
            private_key,
            private_key_id,
            ..
        } => {
            // Backdate the assertion, in case the local clock is ahead of Google's.
            let issued = context.now().as_second() - 10;
            let mut header = json!({"alg": "RS256", "typ": "JWT"});
            if let Some(id) = private_key_id {
                header["kid"] = id.as_str().into();
            }
            let claims = json!({"iss": client_email, "scope": SCOPE, "aud": token_uri, "iat": issued, "exp": issued + 3600});
            let signed = [header, claims]
                .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
                .join(".");
            let signature = sign(private_key, &signed).ok_or(Error::Sign)?;
            let assertion = format!("{signed}.{}", URL_SAFE_NO_PAD.encode(signature));
            let grant = ("grant_type", "urn:ietf:params:oauth:grant-type:jwt-bearer");
            context
                .access_token(&url, &[grant], ("assertion", &assertion))
                .await
        }
        File::AuthorizedUser {
            client_id,
            client_secret,
            refresh_token,
            ..
        } => {
            let fields = [
                ("grant_type", "refresh_token"),
                ("client_id", client_id),
                ("client_secret", client_secret),
            ];
            context
                .access_token(&url, &fields, ("refresh_token", refresh_token))
                .await
        }
    };
    Ok(token?)
}

fn sign(pem: &str, text: &str) -> Option<Vec<u8>> {
    let key = match PrivateKeyDer::from_pem_slice(pem.as_bytes()).ok()? {
        PrivateKeyDer::Pkcs1(key) => RsaKeyPair::from_der(key.secret_pkcs1_der()),
        other => RsaKeyPair::from_pkcs8(other.secret_der()),
    };
    let key = key.ok()?;
    let mut signature = vec![0; key.public().modulus_len()];
    key.sign(
        &RSA_PKCS1_SHA256,
        &SystemRandom::new(),
        text.as_bytes(),
        &mut signature,
    )
    .ok()?;
    Some(signature)
}
