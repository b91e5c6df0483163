//! Access tokens of Azure: for a client secret, a workload identity, or the managed identity of this machine.

use hyper::Method;

use crate::api::{self, Context};

/// Variable with the URL of Microsoft Entra ID, as in Azure's SDKs.
const AUTHORITY: &str = "AZURE_AUTHORITY_HOST";
/// Variable with the URL of the instance metadata service, as in Azure's SDKs.
const METADATA: &str = "AZURE_POD_IDENTITY_AUTHORITY_HOST";
/// Variable with the file of a token from Kubernetes.
const TOKEN_FILE: &str = "AZURE_FEDERATED_TOKEN_FILE";

/// Why there is no access token.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(
        "AZURE_CLIENT_CERTIFICATE_PATH is not supported: use a client secret or a managed identity"
    )]
    Certificate,
    #[error("cannot read the token in {file} ({TOKEN_FILE}): {source}")]
    ReadToken { file: String, source: api::Error },
    #[error(
        "no credentials: give the machine a managed identity, or set tenant_id, client_id and secret_access_key: {0}"
    )]
    ManagedIdentity(#[source] api::Error),
    #[error(
        "a client secret or a workload identity needs tenant_id and client_id: set them, or AZURE_TENANT_ID and AZURE_CLIENT_ID"
    )]
    NoClient,
    #[error(transparent)]
    ParseAuthority(#[from] api::Error),
    #[error("no access token for the client {client}: {source}")]
    GetToken { client: String, source: api::Error },
}

/// The arguments that identify the caller.
#[derive(Clone)]
pub(super) struct Identity {
    pub(super) tenant: Option<String>,
    pub(super) client: Option<String>,
    pub(super) secret: Option<String>,
}

impl Identity {
    /// Gets an access token for `resource`. Arguments take precedence over `ARM_*` variables, which take precedence over the
    /// variables of Azure's SDKs.
    pub(super) async fn access_token(
        &self,
        context: &Context<'_>,
        resource: &str,
    ) -> Result<String, Error> {
        let env = context.env;
        let or_env = |given: &Option<String>, name: &str| {
            given
                .clone()
                .or_else(|| env(&format!("ARM_{name}")))
                .or_else(|| env(&format!("AZURE_{name}")))
        };
        let client = or_env(&self.client, "CLIENT_ID");

        let mut fields = vec![("grant_type", "client_credentials")];
        let (name, secret) = match (or_env(&self.secret, "CLIENT_SECRET"), env(TOKEN_FILE)) {
            (Some(secret), _) => ("client_secret", secret),
            _ if env("AZURE_CLIENT_CERTIFICATE_PATH").is_some() => {
                return Err(Error::Certificate);
            }
            (None, Some(file)) => {
                fields.push((
                    "client_assertion_type",
                    "urn:ietf:params:oauth:client-assertion-type:jwt-bearer",
                ));
                let token =
                    api::read_token(&file).map_err(|source| Error::ReadToken { file, source })?;
                ("client_assertion", token)
            }
            (None, None) => {
                let token = managed_identity(context, resource, client.as_deref()).await;
                return token.map_err(Error::ManagedIdentity);
            }
        };

        let (Some(tenant), Some(client)) = (or_env(&self.tenant, "TENANT_ID"), client) else {
            return Err(Error::NoClient);
        };
        let authority =
            env(AUTHORITY).unwrap_or_else(|| "https://login.microsoftonline.com".to_owned());
        let authority = api::confidential(AUTHORITY, api::http_url(AUTHORITY, &authority)?)?;
        let url = api::below(&authority, &[&tenant, "oauth2", "v2.0", "token"], &[]);
        let scope = format!("{resource}/.default");
        fields.extend([("client_id", client.as_str()), ("scope", &scope)]);
        let token = context.access_token(&url, &fields, (name, &secret)).await;
        token.map_err(|source| Error::GetToken { client, source })
    }
}

/// Gets a token for the machine's managed identity. `client` selects a user-assigned identity.
async fn managed_identity(
    context: &Context<'_>,
    resource: &str,
    client: Option<&str>,
) -> Result<String, api::Error> {
    let base = (context.env)(METADATA).unwrap_or_else(|| "http://169.254.169.254".to_owned());
    let resource = format!("{resource}/");
    let mut query = vec![("api-version", "2018-02-01"), ("resource", &resource)];
    query.extend(client.map(|client| ("client_id", client)));
    let url = api::below(
        &api::http_url(METADATA, &base)?,
        &["metadata", "identity", "oauth2", "token"],
        &query,
    );
    let mut context = context.for_metadata();
    // The service returns these statuses while it is being updated, so retry them.
    context.retries.more_statuses = &[404, 410];
    let answer = context
        .send(
            Method::GET,
            &url,
            &[("metadata", "true".to_owned())],
            "",
            None,
        )
        .await?;
    api::access_token(&url, &answer)
}
