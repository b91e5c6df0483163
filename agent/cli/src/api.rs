//! Flags of all commands that use the HTTP API, and the client built from them.

use std::path::PathBuf;

use clap::Args;

use super::help::CONNECTION;
use super::{Failure, Io};
use agent_client::Client;
use agent_client::tls::ClientTls;
use agent_env::text_file;
use agent_types::go_bool;

/// Address of the agent, credentials and TLS settings.
#[derive(Debug, Default, Args)]
pub(crate) struct ApiFlags {
    /// HTTP address of the agent: HOST:PORT, http://HOST:PORT, https://HOST:PORT or unix://PATH; a URL may have the path
    /// of a reverse proxy [environment: CONSUL_HTTP_ADDR] [default: 127.0.0.1:8500]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) http_addr: Option<String>,
    /// Token to send with each request, unless -token-file is given [environment: CONSUL_HTTP_TOKEN]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) token: Option<String>,
    /// File that holds the token; takes precedence over -token [environment: CONSUL_HTTP_TOKEN_FILE]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) token_file: Option<String>,
    /// PEM file with the CA certificates that verify the agent's certificate [environment: CONSUL_CACERT]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) ca_file: Option<String>,
    /// Directory of PEM files with CA certificates [environment: CONSUL_CAPATH]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) ca_path: Option<String>,
    /// PEM file with the client certificate for TLS [environment: CONSUL_CLIENT_CERT]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) client_cert: Option<String>,
    /// PEM file with the private key of the client certificate [environment: CONSUL_CLIENT_KEY]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) client_key: Option<String>,
    /// Server name (SNI) that the agent's certificate must contain [environment: CONSUL_TLS_SERVER_NAME]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) tls_server_name: Option<String>,
    /// Admin partition; only "default" is supported [environment: CONSUL_PARTITION]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) partition: Option<String>,
    /// Namespace; only "default" is supported [environment: CONSUL_NAMESPACE]
    #[arg(long, help_heading = CONNECTION)]
    pub(super) namespace: Option<String>,
}

/// Datacenter and consistency mode of a request.
#[derive(Debug, Default, Args)]
pub(crate) struct ServerFlags {
    /// Datacenter to query [default: the agent's]
    #[arg(long, help_heading = CONNECTION)]
    datacenter: Option<String>,
    /// Allow any server to answer, not only the leader; the result may be stale
    #[arg(long, help_heading = CONNECTION)]
    stale: Option<bool>,
}

/// A hidden `-stale` flag, for commands on which Consul accepts it without any effect.
#[derive(Debug, Default, Args)]
pub(crate) struct IgnoredStale {
    #[arg(long = "stale", hide = true)]
    _stale: Option<bool>,
}

/// Hidden versions of [`ServerFlags`], for commands about the local agent. Consul accepts them there without any effect.
#[derive(Debug, Default, Args)]
pub(crate) struct IgnoredServerFlags {
    #[arg(long = "datacenter", hide = true)]
    _datacenter: Option<String>,
    #[command(flatten)]
    _stale: IgnoredStale,
}

impl ServerFlags {
    /// Whether any server may answer, not only the leader.
    pub(crate) fn stale(&self) -> bool {
        self.stale == Some(true)
    }

    /// The datacenter to query, if one was given.
    pub(crate) fn datacenter(&self) -> Option<&str> {
        self.datacenter.as_deref().filter(|dc| !dc.is_empty())
    }

    /// The flags as query parameters.
    pub(crate) fn params(&self) -> Vec<(&'static str, Option<&str>)> {
        let mut params = Vec::new();
        if let Some(datacenter) = self.datacenter() {
            params.push(("dc", Some(datacenter)));
        }
        if self.stale() {
            params.push(("stale", None));
        }
        params
    }
}

impl ApiFlags {
    /// Builds a client from flags and environment variables; flags take precedence.
    pub(crate) fn client(&self, io: &mut Io<'_>) -> Result<Client, Failure> {
        let client = self.client_without_token(io)?;
        match self.token(&|name| variable(io.env, name))? {
            Some(token) => client.with_token(&token).map_err(Failure::because("token")),
            None => Ok(client),
        }
    }

    /// Like [`ApiFlags::client`], but the client sends no ACL token.
    pub(crate) fn client_without_token(&self, io: &mut Io<'_>) -> Result<Client, Failure> {
        let wrong = || Failure::because("Error connecting to Consul agent");
        let variables = io.env;
        let env = |name: &str| variable(variables, name);
        self.refuse_unsupported(&env)?;

        let address = self.http_addr.clone().filter(|address| !address.is_empty());
        let address = address.or_else(|| env("CONSUL_HTTP_ADDR"));
        let address = address.as_deref().unwrap_or("127.0.0.1:8500");
        for name in ["CONSUL_HTTP_SSL", "CONSUL_HTTP_SSL_VERIFY"] {
            if let Some(value) = env(name).filter(|value| go_bool::parse(value).is_none()) {
                let text = format!("{name}={value} has no effect: expected true or false");
                // Ignoring a request for TLS would send the token in plain text.
                let means_no = ["no", "n", "off"].contains(&value.to_ascii_lowercase().as_str());
                if name == "CONSUL_HTTP_SSL" && !means_no && !address.starts_with("https://") {
                    return Err(Failure::Message(text));
                }
                io.warn(text);
            }
        }

        let client = Client::new(address).map_err(wrong())?;
        let always = (env("CONSUL_HTTP_SSL").and_then(|text| go_bool::parse(&text))) == Some(true);
        let tls = self.tls(&env);
        if tls.cert_file.is_some() != tls.key_file.is_some() {
            return Err(Failure::Message(
                "Both client cert and client key must be provided: -client-cert or CONSUL_CLIENT_CERT, and -client-key or CONSUL_CLIENT_KEY"
                    .into(),
            ));
        }
        let client = if always || tls != ClientTls::default() {
            client.with_tls(&tls, always).map_err(wrong())?
        } else {
            client
        };

        let client = client.with_proxy(&env);
        let client = match env("CONSUL_HTTP_AUTH") {
            // The value is a user name without a password, so append an empty password.
            Some(user) if !user.contains(':') => client.with_basic_auth(&format!("{user}:")),
            Some(auth) => client.with_basic_auth(&auth),
            None => Ok(client),
        };
        client.map_err(Failure::because("CONSUL_HTTP_AUTH"))
    }

    /// Loads the token that [`ApiFlags::client`] sends, and caches it, because the token file may be a pipe that can be read only
    /// once.
    pub(super) fn load_token(&mut self, io: &Io<'_>) -> Result<Option<String>, Failure> {
        self.token = self.token(&|name| variable(io.env, name))?;
        self.token_file = None;
        Ok(self.token.clone())
    }

    /// The connection flags that the user gave, for printing further commands that reach the same agent. The secret in `-token`
    /// is never included.
    pub(super) fn given(&self) -> Vec<String> {
        let flags = [
            ("http-addr", &self.http_addr),
            ("token-file", &self.token_file),
            ("ca-file", &self.ca_file),
            ("ca-path", &self.ca_path),
            ("client-cert", &self.client_cert),
            ("client-key", &self.client_key),
            ("tls-server-name", &self.tls_server_name),
        ];
        let given = flags.into_iter();
        let given = given.filter_map(|(name, value)| Some(format!("-{name}={}", value.as_ref()?)));
        given.collect()
    }

    /// Whether any flag names a certificate or token file. Such paths are valid only on this machine.
    pub(super) fn names_files(&self) -> bool {
        let files = [
            &self.token_file,
            &self.ca_file,
            &self.ca_path,
            &self.client_cert,
        ];
        files.iter().any(|file| file.is_some())
    }

    /// Selects the token. Flags take precedence over the environment, and a token file over a literal token.
    fn token(&self, env: &dyn Fn(&str) -> Option<String>) -> Result<Option<String>, Failure> {
        let from_file = |file: Option<String>| match file.filter(|file| !file.is_empty()) {
            None => Ok(None),
            Some(file) => read_token(&file),
        };
        if let Some(token) = from_file(self.token_file.clone())? {
            return Ok(Some(token));
        }
        let token = self.token.as_deref().unwrap_or_default();
        let token = token.trim_start_matches('\u{feff}').trim();
        if !token.is_empty() {
            return Ok(Some(token.to_owned()));
        }
        let token = from_file(env("CONSUL_HTTP_TOKEN_FILE"))?;
        Ok(token.or_else(|| env("CONSUL_HTTP_TOKEN")))
    }

    /// TLS settings for HTTPS.
    fn tls(&self, env: &dyn Fn(&str) -> Option<String>) -> ClientTls {
        let given = |flag: &Option<String>, name| {
            let flag = flag.clone().filter(|value| !value.is_empty());
            flag.or_else(|| env(name))
        };
        let path = |flag, name| given(flag, name).map(PathBuf::from);
        let verify = env("CONSUL_HTTP_SSL_VERIFY").and_then(|text| go_bool::parse(&text));
        ClientTls {
            ca_file: path(&self.ca_file, "CONSUL_CACERT"),
            ca_path: path(&self.ca_path, "CONSUL_CAPATH"),
            cert_file: path(&self.client_cert, "CONSUL_CLIENT_CERT"),
            key_file: path(&self.client_key, "CONSUL_CLIENT_KEY"),
            server_name: given(&self.tls_server_name, "CONSUL_TLS_SERVER_NAME")
                .map(|name| without_port(&name).to_owned()),
            skip_verify: verify == Some(false),
        }
    }

    fn refuse_unsupported(&self, env: &dyn Fn(&str) -> Option<String>) -> Result<(), Failure> {
        for (flag, value, variable) in [
            ("-partition", &self.partition, "CONSUL_PARTITION"),
            ("-namespace", &self.namespace, "CONSUL_NAMESPACE"),
        ] {
            let (source, value) = match value.as_deref() {
                None | Some("") => (variable, env(variable).unwrap_or_default()),
                Some(value) => (flag, value.to_owned()),
            };
            if !matches!(value.as_str(), "" | "default") {
                let text = format!("{source} is not supported: only \"default\" exists");
                return Err(Failure::Message(text));
            }
        }
        Ok(())
    }
}

/// The value of a flag, or else of an environment variable; `None` if both are empty.
pub(super) fn flag_or_variable(flag: Option<&str>, name: &str, io: &Io<'_>) -> Option<String> {
    let flag = flag.filter(|value| !value.is_empty()).map(str::to_owned);
    flag.or_else(|| variable(io.env, name))
}

/// The value of an environment variable, unless it is empty.
fn variable(env: &dyn Fn(&str) -> Option<String>, name: &str) -> Option<String> {
    let value = env(name)?;
    // Strip a byte order mark and the `\r` of a Windows line ending, which `$(cat FILE)` leaves in the value.
    let value = value.trim_start_matches('\u{feff}');
    let value = value.trim_end_matches(['\r', '\n']);
    Some(value.to_owned()).filter(|value| !value.is_empty())
}

/// The token in a file; `None` when the file is empty.
fn read_token(file: &str) -> Result<Option<String>, Failure> {
    let failed = format!("Error loading token file {file}");
    let bytes = agent_env::bounded_file::read(file).map_err(Failure::because(&failed))?;
    let text = text_file::decode(&bytes).map_err(Failure::because(&failed))?;
    // Strip quotes, because `jq .SecretID` prints the token with them.
    let token = text.trim().trim_matches('"');
    if token.contains(|c: char| c.is_control() || !c.is_ascii()) {
        let text = format!("{failed}: it must contain only the secret ID of a token");
        return Err(Failure::Message(text));
    }
    Ok(Some(token.to_owned()).filter(|token| !token.is_empty()))
}

/// Strips the port from a TLS server name. Consul also accepts a name with a port.
fn without_port(name: &str) -> &str {
    if let Some((address, _)) = name.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        return address;
    }
    match name.split_once(':') {
        Some((host, port)) if !port.contains(':') => host,
        _ => name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_file_overrides_token_and_flags_override_the_environment() {
        let folder = tempfile::tempdir().expect("a directory");
        let file = |name: &str, content: &str| {
            let path = folder.path().join(name);
            std::fs::write(&path, content).expect("written");
            path.display().to_string()
        };
        let of_flag = file("flag", "\u{feff}\"flag-file\"\r\n");
        let of_environment = file("environment", "environment-file\n");
        let empty = file("empty", "\n");
        let token = |flag_file: &str, flag: &str, environment_file: &str, environment: &str| {
            let flags = ApiFlags {
                token: Some(flag.to_owned()),
                token_file: Some(flag_file.to_owned()),
                ..ApiFlags::default()
            };
            let env = |name: &str| {
                let value = match name {
                    "CONSUL_HTTP_TOKEN_FILE" => environment_file,
                    "CONSUL_HTTP_TOKEN" => environment,
                    _ => "",
                };
                Some(value.to_owned()).filter(|value| !value.is_empty())
            };
            flags.token(&env).expect("readable files")
        };
        for (found, wanted) in [
            (token(&of_flag, "flag", &of_environment, "env"), "flag-file"),
            (token("", "flag", &of_environment, "env"), "flag"),
            (token("", "", &of_environment, "env"), "environment-file"),
            (token("", "", "", "env"), "env"),
            (token(&empty, "flag", "", "env"), "flag"),
        ] {
            assert_eq!(found.as_deref(), Some(wanted));
        }
        assert_eq!(token("", "", "", ""), None);
        assert_eq!(token("", "\u{feff}a\r", "", "").as_deref(), Some("a"));
    }

    #[test]
    fn every_tls_environment_variable_has_an_effect() {
        let env = |name: &str| match name {
            "CONSUL_HTTP_SSL_VERIFY" => Some("false".to_owned()),
            name => Some(name.to_owned()),
        };
        let wanted = ClientTls {
            ca_file: Some("CONSUL_CACERT".into()),
            ca_path: Some("CONSUL_CAPATH".into()),
            cert_file: Some("CONSUL_CLIENT_CERT".into()),
            key_file: Some("CONSUL_CLIENT_KEY".into()),
            server_name: Some("CONSUL_TLS_SERVER_NAME".into()),
            skip_verify: true,
        };
        assert_eq!(ApiFlags::default().tls(&env), wanted);
    }

    #[test]
    fn port_is_stripped_from_the_server_name() {
        for (given, wanted) in [
            ("server.dc1.consul", "server.dc1.consul"),
            ("server.dc1.consul:8501", "server.dc1.consul"),
            ("[::1]:8501", "::1"),
            ("::1", "::1"),
        ] {
            assert_eq!(without_port(given), wanted);
        }
    }
}
