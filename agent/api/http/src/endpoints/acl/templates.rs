//! `/v1/acl/templated-policies`: policies that are rendered from a template.

use std::collections::BTreeMap;

use hyper::StatusCode;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::READ;
use super::decode_body;
use super::policies::PolicyView;
use crate::Context;
use crate::endpoint::{Endpoint, OtherParams, endpoint};
use crate::error::Error;
use crate::request::Request;
use crate::response::Response;
use agent_acl::{TEMPLATES, Template, template, templates_of};
use agent_state::{AclGrants, AclPolicy};

pub(crate) const ENDPOINTS: &[Endpoint] = &[
    // Templates are compiled into the binary, so no server is involved.
    endpoint!(GET, "/v1/acl/templated-policies", READ, list)
        .blocks()
        .needs_acls(),
    endpoint!(GET, "/v1/acl/templated-policy/name/", READ, named)
        .blocks()
        .needs_acls(),
    endpoint!(POST, "/v1/acl/templated-policy/preview/", READ, preview)
        .other_params(OtherParams::Ignored)
        .needs_acls(),
];

/// The JSON schema of the variables of a template that takes a name.
const NAMED: &str = r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct View {
    template_name: &'static str,
    schema: &'static str,
    template: &'static str,
    description: &'static str,
}

impl View {
    fn of(template: &Template) -> Self {
        Self {
            template_name: template.name,
            schema: if template.is_named() { NAMED } else { "" },
            template: template.rules,
            description: template.description,
        }
    }
}

async fn list(context: &Context, request: &Request) -> Result<Response, Error> {
    let all = TEMPLATES
        .iter()
        .map(|template| (template.name, View::of(template)));
    Ok(context.json(&request.params, &all.collect::<BTreeMap<_, _>>()))
}

fn find(name: &str) -> Result<&'static Template, Error> {
    if name.is_empty() {
        return Err(Error::bad_request("Missing templated policy Name"));
    }
    template(name).ok_or_else(|| Error {
        status: StatusCode::BAD_REQUEST,
        text: format!("Invalid templated policy Name: {name}").into(),
    })
}

async fn named(context: &Context, request: &Request) -> Result<Response, Error> {
    let name = request.rest();
    Ok(context.json(&request.params, &View::of(find(name)?)))
}

/// Renders the policy that the template would give to a token.
async fn preview(context: &Context, request: &Request) -> Result<Response, Error> {
    #[derive(Default, Deserialize)]
    #[serde(default)]
    struct Variables {
        name: String,
    }
    let name = request.rest();
    let template = find(name)?;
    let variables = if template.is_named() {
        decode_body(context, request).await?
    } else {
        Variables::default()
    };
    let policy = synthetic_policy(template, &variables.name)?;
    Ok(context.json(&request.params, &PolicyView::of(&policy)))
}

/// Renders the synthetic policies for the identities and templated policies of a token or role.
pub(super) fn synthetic_policies(grants: &AclGrants) -> Vec<AclPolicy> {
    let policies = templates_of(grants).filter_map(|(name, variable, datacenters)| {
        Some(AclPolicy {
            datacenters: datacenters.to_vec(),
            ..synthetic_policy(template(name)?, variable).ok()?
        })
    });
    policies.collect()
}

fn synthetic_policy(template: &Template, variable: &str) -> Result<AclPolicy, Error> {
    let name = template.name;
    let rules = template
        .render(variable)
        .map_err(|error| Error::bad_request(error.to_string()))?;
    let digest = Sha256::digest(rules.as_bytes());
    let id = Uuid::from_slice(&digest[..16]).unwrap_or_default();
    Ok(AclPolicy {
        id,
        name: format!("synthetic-policy-{}", id.simple()),
        description: format!("synthetic policy generated from templated policy: {name}"),
        rules,
        ..AclPolicy::default()
    })
}
