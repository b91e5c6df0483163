//! The web interface: block `ui_config`. Pure.

use std::collections::BTreeMap;
use std::path::PathBuf;

use url::Url;

use super::Error;
use super::build::{invalid, path};
use super::layer::UiLayer;

/// Settings of the web interface. Key block `ui_config`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UiConfig {
    /// Whether the web interface is served. Key `enabled`, flag `-ui`; setting `dir` also enables it. Default false, with `-dev`
    /// true.
    pub enabled: bool,
    /// Directory whose files are served instead of the built-in page. Flag `-ui-dir`. Default none.
    pub dir: Option<PathBuf>,
    /// Path of the page in the HTTP API, with a slash at both ends. Flag `-ui-content-path`. Default `/ui/`.
    pub content_path: String,
    /// URLs of dashboards to which the web interface links, by kind; the kind `service` is for services. They contain
    /// placeholders such as `{{Service.Name}}`, which the web interface fills in. Reloadable. Default none.
    pub dashboard_url_templates: BTreeMap<String, String>,
}

pub(super) fn check(layer: &UiLayer, dev: bool) -> Result<UiConfig, Error> {
    let dir = path(layer.dir.as_deref());
    let enabled = layer.enabled.unwrap_or(dev);
    // `-dev` enables the built-in page by default, and users should not have to disable it in order to set `dir`.
    if enabled && dir.is_some() && !dev {
        return invalid(
            "ui_config.enabled and ui_config.dir (-ui and -ui-dir) are mutually exclusive: enabled serves the built-in web interface, and dir serves your own files",
        );
    }
    let content_path = content_path(layer.content_path.as_deref().unwrap_or(""))?;
    for (name, address) in &layer.dashboard_url_templates {
        let allowed =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '-' | '_');
        if name.is_empty() || !name.chars().all(allowed) {
            return invalid(format!(
                "ui_config.dashboard_url_templates key names can only contain lowercase alphanumeric, - or _ characters. received: {name:?}"
            ));
        }
        let scheme = Url::parse(address).map(|url| url.scheme().to_owned());
        if !matches!(scheme.as_deref(), Ok("http" | "https")) {
            return invalid(format!(
                "ui_config.dashboard_url_templates values must be a valid http or https URL. received: {address:?}"
            ));
        }
    }
    Ok(UiConfig {
        enabled: enabled || dir.is_some(),
        dir,
        content_path,
        dashboard_url_templates: layer.dashboard_url_templates.clone(),
    })
}

/// Validates the path of the page, and adds the slashes at its ends.
fn content_path(text: &str) -> Result<String, Error> {
    let name = match text {
        "" => "ui",
        text => text.trim_matches('/'),
    };
    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '/' | '_' | '-');
    if !name.chars().all(allowed) {
        return invalid(format!(
            "ui_config.content_path can only contain alphanumeric, -, _, or /. received: {text:?}"
        ));
    }
    let version = name.strip_prefix('v').unwrap_or("");
    if !version.is_empty() && version.bytes().all(|b| b.is_ascii_digit()) {
        return invalid(format!(
            "ui_config.content_path cannot have 'v[0-9]'. received: {text:?}"
        ));
    }
    if name.is_empty() {
        return invalid("ui_config.content_path cannot be /, which redirects to the web interface");
    }
    Ok(format!("/{name}/"))
}

#[cfg(test)]
mod tests {
    use super::super::tests::load_with;
    use super::*;

    fn ui(block: &str) -> Result<UiConfig, String> {
        let loaded = load_with(&format!(r#", "ui_config": {block}"#));
        let config = loaded.map(|loaded| loaded.config.ui_config);
        config.map_err(|error| error.message())
    }

    #[test]
    fn ui_is_off_by_default_and_setting_dir_enables_it() {
        let plain = load_with("").unwrap().config.ui_config;
        assert!(!plain.enabled);
        assert_eq!(plain.content_path, "/ui/");
        assert!(ui(r#"{"enabled": true}"#).unwrap().enabled);
        let own = ui(r#"{"dir": "/srv/ui"}"#).unwrap();
        assert!(own.enabled);
        assert_eq!(own.dir, Some("/srv/ui".into()));
        let both = ui(r#"{"enabled": true, "dir": "/srv/ui"}"#).unwrap_err();
        assert!(both.contains("mutually exclusive"), "{both}");
    }

    #[test]
    fn content_path_gets_slashes_at_both_ends() {
        for (text, wanted) in [
            ("", "/ui/"),
            ("consul", "/consul/"),
            ("/tools/consul", "/tools/consul/"),
            ("/v1beta/", "/v1beta/"),
        ] {
            assert_eq!(content_path(text).unwrap(), wanted, "{text}");
        }
        for (text, wanted) in [
            ("/u i/", "can only contain"),
            ("/../", "can only contain"),
            ("/v12/", "cannot have 'v[0-9]'"),
            ("/", "cannot be /"),
        ] {
            let error = content_path(text).unwrap_err().message();
            assert!(error.contains(wanted), "{text}: {error}");
        }
    }

    #[test]
    fn dashboard_templates_must_be_http_urls() {
        let address = "https://grafana/d/1?var-service={{Service.Name}}";
        let block = format!(r#"{{"dashboard_url_templates": {{"service": "{address}"}}}}"#);
        assert_eq!(
            ui(&block).unwrap().dashboard_url_templates["service"],
            address
        );
        for (name, address, wanted) in [
            ("service", "javascript:alert(1)", "valid http or https URL"),
            ("service", "/d/1", "valid http or https URL"),
            ("Service", "https://grafana", "key names can only contain"),
        ] {
            let block = format!(r#"{{"dashboard_url_templates": {{"{name}": "{address}"}}}}"#);
            let error = ui(&block).unwrap_err();
            assert!(error.contains(wanted), "{error}");
        }
    }
}
