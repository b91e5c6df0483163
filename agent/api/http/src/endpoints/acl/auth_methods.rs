//! `/v1/acl/auth-method` and `/v1/acl/binding-rule`: logins with external identities.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};
use uuid::Uuid;

use super::objects::{self, AclObject, Names};
use super::{READ, WRITE};
use super::{VariablesView, changed_again, decode_body};
use crate::Context;
use crate::endpoint::{Endpoint, endpoint};
use crate::error::Error;
use crate::json::JsonDuration;
use crate::request::Request;
use crate::response::Response;
use agent_state::queries::{self, AclRows, TypedQuery};
use agent_state::{AclBindingRule, AclCommand, AclMethod};
use agent_types::duration;

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    endpoint!(GET, "/v1/acl/auth-methods", READ, list)
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/auth-method", WRITE, create).acl_objects(),
    endpoint!(GET, "/v1/acl/auth-method/", READ, get)
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/auth-method/", WRITE, update).acl_objects(),
    endpoint!(DELETE, "/v1/acl/auth-method/", WRITE, delete).acl_objects(),
    endpoint!(GET, "/v1/acl/binding-rules", READ, rules)
        .params(&["authmethod"])
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/binding-rule", WRITE, create_rule).acl_objects(),
    endpoint!(GET, "/v1/acl/binding-rule/", READ, get_rule)
        .blocks()
        .acl_objects(),
    endpoint!(PUT, "/v1/acl/binding-rule/", WRITE, update_rule).acl_objects(),
    endpoint!(DELETE, "/v1/acl/binding-rule/", WRITE, delete_rule).acl_objects(),
];

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct MethodView<'a> {
    name: &'a str,
    #[serde(rename = "Type")]
    kind: &'a str,
    display_name: &'a str,
    description: &'a str,
    #[serde(rename = "MaxTokenTTL")]
    max_ttl: String,
    token_locality: &'a str,
    #[serde(skip_serializing_if = "String::is_empty")]
    token_name_format: String,
    /// Omitted in lists.
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> MethodView<'a> {
    fn of(method: &'a AclMethod) -> Self {
        let mut config: Map<String, Value> =
            serde_json::from_str(&method.config).unwrap_or_default();
        let name_format = config.remove(AclMethod::TOKEN_NAME_FORMAT);
        Self {
            name: &method.name,
            kind: &method.kind,
            display_name: &method.display_name,
            description: &method.description,
            max_ttl: duration::print(Duration::from_millis(method.max_ttl_ms)),
            token_locality: &method.token_locality,
            token_name_format: match name_format {
                Some(Value::String(format)) => format,
                _ => String::new(),
            },
            config: Some(Value::Object(config)),
            create_index: method.create_index,
            modify_index: method.modify_index,
        }
    }
}

impl AclObject for AclMethod {
    const NOUN: &'static str = "auth method";

    type Key = String;
    type View<'a> = MethodView<'a>;

    fn key(&self) -> String {
        self.name.clone()
    }

    fn modify_index(&self) -> u64 {
        self.modify_index
    }

    fn view<'a>(&'a self, _: &'a Names) -> MethodView<'a> {
        MethodView::of(self)
    }

    fn query(name: String) -> TypedQuery<AclRows<Self>> {
        queries::acl_method(name)
    }

    fn set(method: Box<Self>, cas: u64) -> AclCommand {
        AclCommand::SetMethod { method, cas }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct MethodBody {
    name: String,
    #[serde(rename = "type")]
    kind: String,
    displayname: String,
    description: String,
    maxtokenttl: JsonDuration,
    tokenlocality: String,
    tokennameformat: String,
    config: Map<String, Value>,
}

impl MethodBody {
    fn into_method(self) -> Result<AclMethod, Error> {
        let JsonDuration(ttl) = self.maxtokenttl;
        const NAME_FORMAT: &str = AclMethod::TOKEN_NAME_FORMAT;
        let mut config = self.config;
        if config
            .keys()
            .any(|key| key.eq_ignore_ascii_case(NAME_FORMAT))
        {
            return Err(Error::bad_request(format!(
                "{NAME_FORMAT} is a top-level field, not a key of Config"
            )));
        }
        if !self.tokennameformat.is_empty() {
            config.insert(NAME_FORMAT.to_owned(), self.tokennameformat.into());
        }
        Ok(AclMethod {
            name: self.name,
            kind: self.kind,
            display_name: self.displayname,
            description: self.description,
            max_ttl_ms: u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX),
            token_locality: match self.tokenlocality.as_str() {
                "" => "local".to_owned(),
                _ => self.tokenlocality,
            },
            config: Value::Object(config).to_string(),
            ..AclMethod::default()
        })
    }
}

async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    let (found, headers) = objects::list(context, &request.params, queries::acl_methods()).await?;
    let views = found.rows.iter().map(|row| MethodView {
        config: None,
        token_name_format: String::new(),
        ..MethodView::of(row)
    });
    Ok(headers.add_to(context.json(&request.params, &views.collect::<Vec<_>>())))
}

/// Creates an auth method, or replaces one with the same name as Consul does. consul-k8s re-creates its auth methods on every
/// upgrade.
async fn create(context: &Context, request: &Request) -> Result<Response, Error> {
    let sent: MethodBody = decode_body(context, request).await?;
    let method = sent.into_method()?;
    if stored_name(context, &method.name).await?.is_none()
        && let Some(created) = objects::write(context, request, method.clone(), 0).await?
    {
        return Ok(created);
    }
    replace(context, request, method).await
}

/// Returns the stored spelling of an auth method's name, which commands require, or `None` if there is no such method.
async fn stored_name(context: &Context, name: &str) -> Result<Option<String>, Error> {
    let found = objects::list_now(context, queries::acl_method(name.to_owned())).await?;
    Ok(found.rows.first().map(|method| method.key()))
}

async fn replace(
    context: &Context,
    request: &Request,
    method: AclMethod,
) -> Result<Response, Error> {
    objects::replace(context, request, method.key(), |known: &AclMethod| {
        if !method.kind.is_empty() && method.kind != known.kind {
            return Err(Error::bad_request(
                "Changing an auth method's type is not permitted",
            ));
        }
        Ok(AclMethod {
            name: known.key(),
            kind: known.kind.clone(),
            ..method.clone()
        })
    })
    .await
}

const MISSING_NAME: &str = "Missing auth method Name";

async fn get(context: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.name(MISSING_NAME)?;
    objects::show(context, request, queries::acl_method(name)).await
}

async fn update(context: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.name(MISSING_NAME)?;
    let sent: MethodBody = decode_body(context, request).await?;
    if !sent.name.is_empty() && !sent.name.eq_ignore_ascii_case(&name) {
        return Err(Error::bad_request(
            "Auth Method Name in URL and payload do not match",
        ));
    }
    let mut method = sent.into_method()?;
    method.name = name;
    replace(context, request, method).await
}

async fn delete(context: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.name(MISSING_NAME)?;
    let name = stored_name(context, &name).await?.unwrap_or(name);
    let step = AclCommand::DeleteMethod(name.clone());
    objects::delete::<AclMethod>(context, request, name, step).await
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct RuleView<'a> {
    #[serde(rename = "ID")]
    id: Uuid,
    description: &'a str,
    auth_method: &'a str,
    selector: &'a str,
    bind_type: &'a str,
    bind_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<VariablesView<'a>>,
    create_index: u64,
    modify_index: u64,
}

impl<'a> RuleView<'a> {
    fn of(rule: &'a AclBindingRule) -> Self {
        let name = rule.bind_vars.get("name");
        Self {
            id: rule.id,
            description: &rule.description,
            auth_method: &rule.auth_method,
            selector: &rule.selector,
            bind_type: &rule.bind_type,
            bind_name: &rule.bind_name,
            bind_vars: name.map(|name| VariablesView { name }),
            create_index: rule.create_index,
            modify_index: rule.modify_index,
        }
    }
}

impl AclObject for AclBindingRule {
    const NOUN: &'static str = "binding rule";

    type Key = Uuid;
    type View<'a> = RuleView<'a>;

    fn key(&self) -> Uuid {
        self.id
    }

    fn modify_index(&self) -> u64 {
        self.modify_index
    }

    fn view<'a>(&'a self, _: &'a Names) -> RuleView<'a> {
        RuleView::of(self)
    }

    fn query(id: Uuid) -> TypedQuery<AclRows<Self>> {
        queries::acl_binding_rule(id)
    }

    fn set(rule: Box<Self>, cas: u64) -> AclCommand {
        AclCommand::SetBindingRule { rule, cas }
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct RuleBody {
    id: String,
    description: String,
    authmethod: String,
    selector: String,
    bindtype: String,
    bindname: String,
    bindvars: BTreeMap<String, String>,
}

impl RuleBody {
    fn into_rule(self, id: Uuid) -> AclBindingRule {
        AclBindingRule {
            id,
            description: self.description,
            auth_method: self.authmethod,
            selector: self.selector,
            bind_type: self.bindtype,
            bind_name: self.bindname,
            bind_vars: self.bindvars,
            ..AclBindingRule::default()
        }
    }
}

async fn rules(context: &Context, request: &Request) -> Result<Response, Error> {
    let method = request.params.non_empty("authmethod").map(str::to_owned);
    let query = queries::acl_binding_rules(method);
    let (found, headers) = objects::list(context, &request.params, query).await?;
    let views: Vec<_> = found.rows.iter().map(|row| RuleView::of(row)).collect();
    Ok(headers.add_to(context.json(&request.params, &views)))
}

async fn create_rule(context: &Context, request: &Request) -> Result<Response, Error> {
    let sent: RuleBody = decode_body(context, request).await?;
    objects::refuse_id::<AclBindingRule>(&sent.id)?;
    let mut rule = sent.into_rule(context.random().uuid());
    if let Some(name) = stored_name(context, &rule.auth_method).await? {
        rule.auth_method = name;
    }
    let written = objects::write(context, request, rule, 0).await?;
    written.ok_or_else(changed_again)
}

async fn get_rule(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclBindingRule>(request.rest())?;
    objects::show(context, request, queries::acl_binding_rule(id)).await
}

async fn update_rule(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclBindingRule>(request.rest())?;
    let sent: RuleBody = decode_body(context, request).await?;
    let rule = sent.into_rule(id);
    objects::replace(context, request, id, |known: &AclBindingRule| {
        if !rule.auth_method.is_empty()
            && !rule.auth_method.eq_ignore_ascii_case(&known.auth_method)
        {
            return Err(Error::bad_request(
                "the AuthMethod field of a binding rule cannot be changed",
            ));
        }
        Ok(AclBindingRule {
            auth_method: known.auth_method.clone(),
            ..rule.clone()
        })
    })
    .await
}

async fn delete_rule(context: &Context, request: &Request) -> Result<Response, Error> {
    let id = objects::id_in_path::<AclBindingRule>(request.rest())?;
    let step = AclCommand::DeleteBindingRule(id);
    objects::delete::<AclBindingRule>(context, request, id, step).await
}
