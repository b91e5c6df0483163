//! Prepared queries: templates, failover, and instance selection. Pure, except for the reads during execution.

mod execute;
pub mod near;

use regex_lite::Captures;

use agent_filter::pattern;
use agent_state::queries::{self, TypedQuery};
use agent_state::{CheckStatus, PreparedQuery, QueryFailover, ServiceHealth};
use agent_types::duration;
pub use execute::{AgentGrant, Authority, Outcome, Reader, definition, execute};

/// The only template type.
const PREFIX_MATCH: &str = "name_prefix_match";

/// Why a prepared query is invalid.
#[derive(Debug, thiserror::Error)]
pub enum InvalidQuery {
    /// The query has neither a name, a session nor a template.
    #[error("Must be bound to a session")]
    NoSession,
    /// The template has this unknown type.
    #[error("Bad Template.Type '{0}'")]
    TemplateType(String),
    /// The query names no service.
    #[error("Must provide a Service name to query")]
    NoService,
    /// The DNS TTL is not a duration.
    #[error("Bad DNS TTL '{ttl}': {error}")]
    DnsTtl {
        /// The TTL as given.
        ttl: String,
        /// The parser's error.
        error: duration::ParseError,
    },
    /// The template's regular expression is invalid.
    #[error("Bad Regexp: {0}")]
    Regexp(regex_lite::Error),
    /// The given template string has a `${` without a `}`.
    #[error("Bad format '{0}': a variable has no closing brace")]
    UnclosedVariable(String),
    /// A template string uses a variable that does not exist.
    #[error("Bad format '{text}': unknown variable {variable:?}")]
    UnknownVariable {
        /// The whole text.
        text: String,
        /// Name of the variable.
        variable: String,
    },
}

impl From<InvalidQuery> for agent_rpc::Error {
    fn from(error: InvalidQuery) -> Self {
        Self::Refused(error.to_string())
    }
}

/// Checks that a query is valid.
///
/// # Errors
/// The first problem, with Consul's error message where one exists.
pub fn check(query: &PreparedQuery) -> Result<(), InvalidQuery> {
    let is_template = !query.template.kind.is_empty();
    if query.name.is_empty() && query.session.is_empty() && !is_template {
        return Err(InvalidQuery::NoSession);
    }
    if is_template && query.template.kind != PREFIX_MATCH {
        return Err(InvalidQuery::TemplateType(query.template.kind.clone()));
    }
    if query.service.service.is_empty() {
        return Err(InvalidQuery::NoService);
    }
    if !query.dns.ttl.is_empty() {
        duration::parse(&query.dns.ttl).map_err(|error| InvalidQuery::DnsTtl {
            ttl: query.dns.ttl.clone(),
            error,
        })?;
    }
    if is_template {
        // Render it with some name, to find errors before the query is used.
        render(query, &query.name)?;
    }
    Ok(())
}

/// The query to run for this name. Variables of a template are replaced.
///
/// # Errors
/// If the template is invalid.
pub fn render(query: &PreparedQuery, name: &str) -> Result<PreparedQuery, InvalidQuery> {
    let mut rendered = query.clone();
    if query.template.kind.is_empty() {
        return Ok(rendered);
    }
    let regexp = match query.template.regexp.as_str() {
        "" => None,
        text => Some(pattern(text).map_err(InvalidQuery::Regexp)?),
    };
    let captures = regexp.as_ref().and_then(|regexp| regexp.captures(name));
    let names = Names {
        full: name,
        prefix: name.get(..query.name.len()).unwrap_or(name),
        captures,
        whole: regexp.is_none(),
    };
    let service = &mut rendered.service;
    let texts = [&mut service.service, &mut service.near];
    let texts = texts.into_iter().chain(&mut service.tags);
    let texts = texts.chain(&mut service.failover.datacenters);
    let texts = texts.chain(&mut service.ignore_check_ids);
    let texts = texts.chain(service.node_meta.values_mut());
    for text in texts.chain(service.service_meta.values_mut()) {
        *text = names.fill(text)?;
    }
    if query.template.remove_empty_tags {
        service.tags.retain(|tag| !matches!(tag.as_str(), "" | "!"));
    }
    Ok(rendered)
}

/// Values of a template's variables.
struct Names<'a> {
    full: &'a str,
    prefix: &'a str,
    captures: Option<Captures<'a>>,
    /// Whether the template has no regular expression: `match(0)` is then the whole name.
    whole: bool,
}

impl Names<'_> {
    fn fill(&self, text: &str) -> Result<String, InvalidQuery> {
        let mut filled = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find("${") {
            if let Some(before) = rest[..at].strip_suffix('$') {
                // `$${` stands for a literal `${`.
                filled.push_str(before);
                filled.push_str("${");
                rest = &rest[at + 2..];
                continue;
            }
            filled.push_str(&rest[..at]);
            let Some((variable, after)) = rest[at + 2..].split_once('}') else {
                return Err(InvalidQuery::UnclosedVariable(text.to_owned()));
            };
            filled.push_str(&self.value(variable.trim(), text)?);
            rest = after;
        }
        filled.push_str(rest);
        Ok(filled)
    }

    fn value(&self, variable: &str, text: &str) -> Result<String, InvalidQuery> {
        match variable {
            "name.full" => return Ok(self.full.to_owned()),
            "name.prefix" => return Ok(self.prefix.to_owned()),
            "name.suffix" => {
                let suffix = self.full.get(self.prefix.len()..).unwrap_or_default();
                return Ok(suffix.to_owned());
            }
            // Segments are a feature of Consul Enterprise; the only one here has an empty name.
            "agent.segment" => return Ok(String::new()),
            _ => {}
        }
        let number = variable
            .strip_prefix("match(")
            .and_then(|rest| rest.strip_suffix(')'))
            .and_then(|number| number.trim().parse::<usize>().ok());
        let Some(number) = number else {
            return Err(InvalidQuery::UnknownVariable {
                text: text.to_owned(),
                variable: variable.to_owned(),
            });
        };
        if self.whole && number == 0 {
            return Ok(self.full.to_owned());
        }
        let found = self.captures.as_ref().and_then(|all| all.get(number));
        Ok(found.map_or_else(String::new, |found| found.as_str().to_owned()))
    }
}

/// Returns the datacenters to search, in order, if the local datacenter has no instance. The `nearest_n` nearest ones come first,
/// followed by those that the query names, if they are known. `others` are all remote datacenters, the nearest first.
fn failover(settings: &QueryFailover, others: &[String]) -> Vec<String> {
    let nearest = usize::try_from(settings.nearest_n).unwrap_or(usize::MAX);
    let mut chosen: Vec<String> = others.iter().take(nearest).cloned().collect();
    for named in &settings.datacenters {
        if others.contains(named) && !chosen.contains(named) {
            chosen.push(named.clone());
        }
    }
    chosen
}

/// Builds the health query that returns the candidate instances of a prepared query. These are the service's own instances, or
/// its mesh endpoints if the prepared query or the request asks for them.
pub(crate) fn health_query(query: &PreparedQuery, connect: bool) -> TypedQuery<Vec<ServiceHealth>> {
    let service = query.service.service.clone();
    if connect || query.service.connect {
        queries::mesh_health(service, Vec::new(), false)
    } else {
        queries::service_health(service, Vec::new(), false)
    }
}

/// Whether an instance matches the health, tag and metadata conditions of a prepared query.
pub fn matches(query: &PreparedQuery, entry: &ServiceHealth) -> bool {
    let wanted = &query.service;
    let healthy = entry.checks.iter().all(|check| match check.status {
        _ if wanted.ignore_check_ids.contains(&check.check_id) => true,
        CheckStatus::Passing => true,
        CheckStatus::Warning => !wanted.only_passing,
        CheckStatus::Critical => false,
    });
    let has = |tag: &str| {
        let tags = &entry.service.tags;
        tags.iter().any(|own| own.eq_ignore_ascii_case(tag))
    };
    healthy
        && wanted.tags.iter().all(|tag| match tag.strip_prefix('!') {
            Some(unwanted) => !has(unwanted),
            None => has(tag),
        })
        && (wanted.node_meta.iter()).all(|(key, value)| entry.node.meta.get(key) == Some(value))
        && (wanted.service_meta.iter())
            .all(|(key, value)| entry.service.meta.get(key) == Some(value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use agent_state::{QueryService, QueryTemplate};

    fn template(name: &str, regexp: &str, service: &str, tags: &[&str]) -> PreparedQuery {
        PreparedQuery {
            name: name.into(),
            template: QueryTemplate {
                kind: PREFIX_MATCH.into(),
                regexp: regexp.into(),
                remove_empty_tags: true,
            },
            service: QueryService {
                service: service.into(),
                tags: tags.iter().map(|&tag| tag.to_owned()).collect(),
                ..QueryService::default()
            },
            ..PreparedQuery::default()
        }
    }

    #[test]
    fn template_variables_are_replaced_by_parts_of_the_name() {
        let query = template(
            "geo-",
            "^geo-(.*?)-([^-]+)$",
            "mysql-${match(1)}",
            &["${match(2)}", "${match(9)}", "!${name.suffix}", "$${x}"],
        );
        check(&query).unwrap();
        let rendered = render(&query, "geo-customer-master").unwrap();
        assert_eq!(rendered.service.service, "mysql-customer");
        assert_eq!(
            rendered.service.tags,
            ["master", "!customer-master", "${x}"]
        );
        let whole = template("", "", "${name.full}|${name.prefix}|${match(0)}", &[]);
        let rendered = render(&whole, "db").unwrap();
        assert_eq!(rendered.service.service, "db||db");
    }

    #[test]
    fn failover_tries_the_nearest_datacenters_before_the_named_ones() {
        let owned = |names: &[&str]| names.iter().map(|&n| n.to_owned()).collect::<Vec<_>>();
        let others = owned(&["dc2", "dc3", "dc4"]);
        let choose = |nearest_n, datacenters: &[&str]| {
            let datacenters = owned(datacenters);
            failover(
                &QueryFailover {
                    nearest_n,
                    datacenters,
                },
                &others,
            )
        };
        assert_eq!(choose(0, &[]), owned(&[]));
        assert_eq!(choose(2, &[]), owned(&["dc2", "dc3"]));
        assert_eq!(choose(0, &["dc4", "dc9", "dc2"]), owned(&["dc4", "dc2"]));
        assert_eq!(choose(1, &["dc4", "dc2"]), owned(&["dc2", "dc4"]));
        assert_eq!(choose(9, &["dc4"]), others);
    }

    #[test]
    fn invalid_prepared_queries_are_refused() {
        let wrong = |query: &PreparedQuery| check(query).unwrap_err().to_string();
        let query = PreparedQuery::default();
        assert_eq!(wrong(&query), "Must be bound to a session");
        let mut query = template("a", "", "web", &[]);
        query.template.kind = "zz".into();
        assert_eq!(wrong(&query), "Bad Template.Type 'zz'");
        assert!(wrong(&template("a", "(", "web", &[])).starts_with("Bad Regexp: "));
        let large = wrong(&template("a", "((a{99}){99}){9}", "web", &[]));
        assert!(large.contains("size limit"), "{large}");
        for service in ["${", "${name.zz}", "${match(x)}", "${}"] {
            let text = wrong(&template("a", "", service, &[]));
            assert!(text.starts_with("Bad format '"), "{text}");
        }
        let mut query = template("a", "", "web", &[]);
        query.dns.ttl = "5".into();
        assert!(wrong(&query).starts_with("Bad DNS TTL '5'"));
        query.service.service.clear();
        assert_eq!(wrong(&query), "Must provide a Service name to query");
    }
}
