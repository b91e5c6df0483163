//! Runs parsed templates.

use super::error::{ErrorAtOffset, ErrorKind};
use super::syntax::{BlockKind, Call, Node, Operand, Pipeline};
use super::{InterfaceAddress, Network, functions};

/// The result of a call.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Value {
    Text(String),
    Number(i64),
    Bool(bool),
    Address(InterfaceAddress),
    Addresses(Vec<InterfaceAddress>),
}

impl Value {
    /// Whether `if` and `with` use their first branch.
    pub(super) fn is_true(&self) -> bool {
        match self {
            Value::Text(text) => !text.is_empty(),
            Value::Number(number) => *number != 0,
            Value::Bool(is) => *is,
            Value::Address(_) => true,
            Value::Addresses(addresses) => !addresses.is_empty(),
        }
    }

    fn print(&self) -> Result<String, ErrorKind> {
        match self {
            Value::Text(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            Value::Bool(is) => Ok(is.to_string()),
            Value::Address(_) | Value::Addresses(_) => Err(ErrorKind::UnprintableList),
        }
    }
}

/// Evaluates a parsed template and returns its output.
pub(super) fn run(nodes: &[Node], network: &Network) -> Result<String, ErrorAtOffset> {
    let all = Value::Addresses(network.addresses.clone());
    let mut scope = Scope {
        network,
        variables: vec![(String::new(), all.clone())],
        printed: String::new(),
    };
    scope.print(nodes, &all)?;
    Ok(scope.printed)
}

struct Scope<'a> {
    network: &'a Network,
    /// The variables in scope, innermost last. The empty name is `$`, which holds the template's initial dot value.
    variables: Vec<(String, Value)>,
    printed: String,
}

impl Scope<'_> {
    fn print(&mut self, nodes: &[Node], dot: &Value) -> Result<(), ErrorAtOffset> {
        for node in nodes {
            match node {
                Node::Text(text) => self.printed.push_str(text),
                Node::Output(pipeline) => {
                    let value = self.pipeline(pipeline, dot)?;
                    if pipeline.variable.is_none() {
                        let at = pipeline.calls.last().map_or(0, |call| call.at);
                        let text = value.print().map_err(|kind| kind.at(at))?;
                        self.printed.push_str(&text);
                    }
                }
                Node::Block {
                    kind,
                    pipeline,
                    body,
                    otherwise,
                } => {
                    // Variables declared in a block go out of scope at its end.
                    let outer = self.variables.len();
                    let value = self.pipeline(pipeline, dot)?;
                    match (kind, value) {
                        (_, value) if !value.is_true() => self.print(otherwise, dot)?,
                        (BlockKind::If, _) => self.print(body, dot)?,
                        (BlockKind::Range, Value::Addresses(all)) => {
                            self.range(pipeline, all, body)?;
                        }
                        (_, value) => self.print(body, &value)?,
                    }
                    self.variables.truncate(outer);
                }
            }
        }
        Ok(())
    }

    fn range(
        &mut self,
        pipeline: &Pipeline,
        all: Vec<InterfaceAddress>,
        body: &[Node],
    ) -> Result<(), ErrorAtOffset> {
        let outer = self.variables.len();
        for address in all {
            let value = Value::Address(address);
            if let Some(name) = &pipeline.variable {
                self.variables.push((name.clone(), value.clone()));
            }
            self.print(body, &value)?;
            self.variables.truncate(outer);
        }
        Ok(())
    }

    fn pipeline(&mut self, pipeline: &Pipeline, dot: &Value) -> Result<Value, ErrorAtOffset> {
        let mut piped = None;
        for call in &pipeline.calls {
            piped = Some(self.call(call, dot, piped)?);
        }
        // The parser guarantees at least one call, so the default is never used.
        let value = piped.unwrap_or(Value::Bool(false));
        if let Some(name) = &pipeline.variable {
            self.variables.push((name.clone(), value.clone()));
        }
        Ok(value)
    }

    fn call(
        &mut self,
        call: &Call,
        dot: &Value,
        piped: Option<Value>,
    ) -> Result<Value, ErrorAtOffset> {
        let at_call = |kind: ErrorKind| kind.at(call.at);
        let mut arguments = Vec::new();
        for argument in &call.arguments {
            arguments.push(self.call(argument, dot, None)?);
        }
        arguments.extend(piped);
        match &call.operand {
            Operand::Function(name) => {
                functions::call(name, arguments, self.network).map_err(at_call)
            }
            _ if !arguments.is_empty() => Err(at_call(ErrorKind::NotAFunction)),
            Operand::Text(text) => Ok(Value::Text(text.clone())),
            Operand::Number(number) => Ok(Value::Number(*number)),
            Operand::Bool(is) => Ok(Value::Bool(*is)),
            Operand::Pipeline(pipeline) => self.pipeline(pipeline, dot),
            Operand::Reference { variable, fields } => {
                let value = match variable {
                    None => Some(dot),
                    Some(name) => {
                        let mut inner_first = self.variables.iter().rev();
                        let found = inner_first.find(|(other, _)| other == name);
                        found.map(|(_, value)| value)
                    }
                };
                let value = value.ok_or_else(|| at_call(ErrorKind::UnsetVariable))?;
                fields
                    .iter()
                    .try_fold(value.clone(), |value, name| field(&value, name))
                    .map_err(at_call)
            }
        }
    }
}

/// Reads a field of a `range` element by its Go name.
fn field(value: &Value, name: &str) -> Result<Value, ErrorKind> {
    match (value, name) {
        (Value::Address(of), "Name") => Ok(Value::Text(of.interface.clone())),
        (Value::Address(of), "SockAddr") => Ok(Value::Text(of.address.to_string())),
        _ => Err(ErrorKind::UnknownField(name.to_owned())),
    }
}
