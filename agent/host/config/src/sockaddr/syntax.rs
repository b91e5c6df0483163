//! Parses the subset of Go's `text/template` that address templates need.

use super::error::{ErrorAtOffset, ErrorKind};

/// Maximum nesting depth of parentheses and blocks. Real templates have two or three levels.
const DEPTH_MAX: usize = 50;

/// A part of a template.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Node {
    /// Text outside of `{{ }}`.
    Text(String),
    /// `{{ pipeline }}`, whose result is printed.
    Output(Pipeline),
    /// `{{ if }}`, `{{ with }}` or `{{ range }}` up to `{{ end }}`.
    Block {
        kind: BlockKind,
        pipeline: Pipeline,
        body: Vec<Node>,
        otherwise: Vec<Node>,
    },
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum BlockKind {
    If,
    With,
    Range,
}

/// A chain of calls, in which each call receives the previous result as its last argument.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Pipeline {
    /// The variable that gets the result: `$x := ...`.
    pub(super) variable: Option<String>,
    pub(super) calls: Vec<Call>,
}

/// A value, or a function with its arguments.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct Call {
    pub(super) at: usize,
    pub(super) operand: Operand,
    pub(super) arguments: Vec<Call>,
}

#[derive(Debug, Clone, PartialEq)]
pub(super) enum Operand {
    Function(String),
    Text(String),
    Number(i64),
    Bool(bool),
    /// `.Field`, `$variable` or `$variable.Field`. With neither a variable nor fields, this is the dot itself.
    Reference {
        variable: Option<String>,
        fields: Vec<String>,
    },
    /// A pipeline in parentheses.
    Pipeline(Pipeline),
}

impl Operand {
    /// The name in `$name := ...`.
    fn declared_variable(&self) -> Option<String> {
        match self {
            Operand::Reference { variable, .. } => variable.clone(),
            _ => None,
        }
    }
}

#[derive(Debug, Clone, PartialEq)]
enum Token {
    Value(Operand),
    Pipe,
    Open,
    Close,
    Assign,
}

/// A token with its byte offset.
type Placed = (usize, Token);

/// The tokens between `{{` and `}}`, with the action's byte offset.
type Action = (usize, Vec<Placed>);

enum Item {
    Text(String),
    Action(Action),
}

pub(super) fn parse(template: &str) -> Result<Vec<Node>, ErrorAtOffset> {
    let mut parser = Parser {
        items: split(template)?.into_iter(),
    };
    match parser.nodes(0)? {
        (nodes, None) => Ok(nodes),
        (_, Some((at, _))) => Err(ErrorKind::UnexpectedEnd.at(at)),
    }
}

/// Splits a template into text and actions.
fn split(template: &str) -> Result<Vec<Item>, ErrorAtOffset> {
    let mut items = Vec::new();
    let mut rest = 0;
    let mut trims = false;
    while let Some(start) = template[rest..].find("{{").map(|start| rest + start) {
        let mut lexer = Lexer {
            text: template,
            at: start + "{{".len(),
        };
        let after_dash = lexer.rest().strip_prefix('-');
        let trims_before = after_dash.is_some_and(|text| text.starts_with(char::is_whitespace));
        if trims_before {
            lexer.at += 1;
        }
        let text = trimmed(&template[rest..start], trims, trims_before);
        items.push(Item::Text(text.to_owned()));
        let (tokens, trims_after) = lexer.action(start)?;
        if let Some(tokens) = tokens {
            items.push(Item::Action((start, tokens)));
        }
        rest = lexer.at;
        trims = trims_after;
    }
    items.push(Item::Text(
        trimmed(&template[rest..], trims, false).to_owned(),
    ));
    Ok(items)
}

fn trimmed(text: &str, start: bool, end: bool) -> &str {
    let text = if start { text.trim_start() } else { text };
    if end { text.trim_end() } else { text }
}

struct Lexer<'a> {
    text: &'a str,
    at: usize,
}

impl<'a> Lexer<'a> {
    fn rest(&self) -> &'a str {
        &self.text[self.at..]
    }

    /// Reads an action up to its `}}`. Returns its tokens (`None` for a comment), and whether to trim the whitespace after it.
    fn action(&mut self, start: usize) -> Result<(Option<Vec<Placed>>, bool), ErrorAtOffset> {
        let unclosed = || ErrorKind::UnclosedAction.at(start);
        let mut tokens = Vec::new();
        let mut is_comment = false;
        loop {
            let before = self.at;
            self.skip_spaces();
            let trims = self.at > before && self.rest().starts_with("-}}");
            if trims || self.rest().starts_with("}}") {
                self.at += if trims { 3 } else { 2 };
                if tokens.is_empty() && !is_comment {
                    return Err(ErrorKind::EmptyAction.at(start));
                }
                return Ok(((!is_comment).then_some(tokens), trims));
            }
            if tokens.is_empty() && self.rest().starts_with("/*") {
                let end = self.rest().find("*/").ok_or_else(unclosed)?;
                self.at += end + "*/".len();
                is_comment = true;
                continue;
            }
            if self.rest().is_empty() {
                return Err(unclosed());
            }
            let at = self.at;
            tokens.push((at, self.token()?));
        }
    }

    fn skip_spaces(&mut self) {
        self.at = self.text.len() - self.rest().trim_start().len();
    }

    fn token(&mut self) -> Result<Token, ErrorAtOffset> {
        let first = self.rest().chars().next().unwrap_or_default();
        for (symbol, token) in [
            ("|", Token::Pipe),
            ("(", Token::Open),
            (")", Token::Close),
            (":=", Token::Assign),
        ] {
            if self.rest().starts_with(symbol) {
                self.at += symbol.len();
                return Ok(token);
            }
        }
        let value = match first {
            '"' => Operand::Text(self.quoted()?),
            '`' => Operand::Text(self.raw()?),
            '.' => Operand::Reference {
                variable: None,
                fields: self.fields()?,
            },
            '$' => {
                self.at += 1;
                Operand::Reference {
                    variable: Some(self.word().to_owned()),
                    fields: if self.rest().starts_with('.') {
                        self.fields()?
                    } else {
                        Vec::new()
                    },
                }
            }
            '+' | '-' | '0'..='9' => self.number()?,
            c if c.is_alphabetic() || c == '_' => match self.word() {
                "true" => Operand::Bool(true),
                "false" => Operand::Bool(false),
                name => Operand::Function(name.to_owned()),
            },
            c => return Err(ErrorKind::UnexpectedCharacter(c).at(self.at)),
        };
        Ok(Token::Value(value))
    }

    /// Reads letters, digits and underscores, possibly none.
    fn word(&mut self) -> &'a str {
        let rest = self.rest();
        let end = rest.find(|c: char| !c.is_alphanumeric() && c != '_');
        let word = &rest[..end.unwrap_or(rest.len())];
        self.at += word.len();
        word
    }

    /// Reads `.`, `.Name` or `.Name.Other`.
    fn fields(&mut self) -> Result<Vec<String>, ErrorAtOffset> {
        let mut fields = Vec::new();
        while self.rest().starts_with('.') {
            let at = self.at;
            self.at += 1;
            match self.word() {
                "" if fields.is_empty() && !self.rest().starts_with('.') => return Ok(fields),
                "" => return Err(ErrorKind::MissingFieldName.at(at)),
                name => fields.push(name.to_owned()),
            }
        }
        Ok(fields)
    }

    fn number(&mut self) -> Result<Operand, ErrorAtOffset> {
        let at = self.at;
        self.at += 1;
        self.word();
        let text = &self.text[at..self.at];
        let number = text.parse().map(Operand::Number);
        number.map_err(|_| ErrorKind::InvalidInteger(text.to_owned()).at(at))
    }

    fn raw(&mut self) -> Result<String, ErrorAtOffset> {
        let text = &self.rest()[1..];
        let end = text.find('`');
        let end = end.ok_or_else(|| ErrorKind::UnclosedRawString.at(self.at))?;
        self.at += end + 2;
        Ok(text[..end].to_owned())
    }

    fn quoted(&mut self) -> Result<String, ErrorAtOffset> {
        let start = self.at;
        let mut text = String::new();
        let mut chars = self.rest().char_indices().skip(1);
        while let Some((at, c)) = chars.next() {
            match c {
                '"' => {
                    self.at = start + at + 1;
                    return Ok(text);
                }
                '\\' => match chars.next() {
                    Some((_, 'n')) => text.push('\n'),
                    Some((_, 't')) => text.push('\t'),
                    Some((_, c @ ('"' | '\\'))) => text.push(c),
                    _ => return Err(ErrorKind::UnknownEscape.at(start + at)),
                },
                c => text.push(c),
            }
        }
        Err(ErrorKind::UnclosedString.at(start))
    }
}

struct Parser {
    items: std::vec::IntoIter<Item>,
}

impl Parser {
    /// Parses nodes until the `end` or `else` of the enclosing block, or until the end of the template. Returns the nodes, and
    /// that `end` or `else` action if there is one.
    fn nodes(&mut self, depth: usize) -> Result<(Vec<Node>, Option<Action>), ErrorAtOffset> {
        let mut nodes = Vec::new();
        while let Some(item) = self.items.next() {
            let (at, tokens) = match item {
                Item::Text(text) => {
                    nodes.push(Node::Text(text));
                    continue;
                }
                Item::Action(action) => action,
            };
            let kind = match keyword(&tokens) {
                "end" | "else" => return Ok((nodes, Some((at, tokens)))),
                "if" => BlockKind::If,
                "with" => BlockKind::With,
                "range" => BlockKind::Range,
                _ => {
                    nodes.push(Node::Output(pipeline(at, &tokens)?));
                    continue;
                }
            };
            nodes.push(self.block(kind, at, &tokens[1..], depth + 1)?);
        }
        Ok((nodes, None))
    }

    fn block(
        &mut self,
        kind: BlockKind,
        at: usize,
        tokens: &[Placed],
        depth: usize,
    ) -> Result<Node, ErrorAtOffset> {
        if depth > DEPTH_MAX {
            return Err(ErrorKind::BlocksTooDeep.at(at));
        }
        let unclosed = || ErrorKind::UnclosedBlock.at(at);
        let pipeline = pipeline(at, tokens)?;
        let (body, stop) = self.nodes(depth)?;
        let (stop_at, stop) = stop.ok_or_else(unclosed)?;
        let otherwise = match (keyword(&stop), stop.len()) {
            ("end", 1) => Vec::new(),
            ("else", 1) => match self.nodes(depth)? {
                (otherwise, Some((_, end))) if keyword(&end) == "end" => otherwise,
                _ => return Err(unclosed()),
            },
            ("else", _) if keyword(&stop[1..]) == "if" => {
                vec![self.block(BlockKind::If, stop_at, &stop[2..], depth + 1)?]
            }
            _ => return Err(ErrorKind::ArgumentsAfterEnd.at(stop_at)),
        };
        Ok(Node::Block {
            kind,
            pipeline,
            body,
            otherwise,
        })
    }
}

/// The first word of an action.
fn keyword(tokens: &[Placed]) -> &str {
    match tokens.first() {
        Some((_, Token::Value(Operand::Function(name)))) => name,
        _ => "",
    }
}

/// Parses all tokens of an action that starts at `at`.
fn pipeline(at: usize, tokens: &[Placed]) -> Result<Pipeline, ErrorAtOffset> {
    let mut cursor = Cursor { at, tokens };
    let pipeline = cursor.pipeline(0)?;
    match cursor.tokens.first() {
        None => Ok(pipeline),
        Some((at, _)) => Err(ErrorKind::UnexpectedToken.at(*at)),
    }
}

/// The tokens that are still to be parsed.
struct Cursor<'a> {
    /// The offset at which to report a missing token at the end.
    at: usize,
    tokens: &'a [Placed],
}

impl<'a> Cursor<'a> {
    fn advance(&mut self) -> Option<&'a Placed> {
        let (first, rest) = self.tokens.split_first()?;
        self.at = first.0;
        self.tokens = rest;
        Some(first)
    }

    fn pipeline(&mut self, depth: usize) -> Result<Pipeline, ErrorAtOffset> {
        let tokens = self.tokens;
        let variable = match tokens {
            [(_, Token::Value(value)), (_, Token::Assign), rest @ ..] => {
                self.tokens = rest;
                value.declared_variable()
            }
            _ => None,
        };
        let mut calls = vec![self.call(depth)?];
        while let Some((_, Token::Pipe)) = self.tokens.first() {
            self.advance();
            calls.push(self.call(depth)?);
        }
        Ok(Pipeline { variable, calls })
    }

    /// Parses a value or a function, and all following values as its arguments.
    fn call(&mut self, depth: usize) -> Result<Call, ErrorAtOffset> {
        let mut values = Vec::new();
        while let Some((_, Token::Value(_) | Token::Open)) = self.tokens.first() {
            values.push(self.value(depth)?);
        }
        let mut values = values.into_iter();
        let first = values
            .next()
            .ok_or_else(|| ErrorKind::MissingValue.at(self.at))?;
        Ok(Call {
            arguments: values.collect(),
            ..first
        })
    }

    fn value(&mut self, depth: usize) -> Result<Call, ErrorAtOffset> {
        let next = self.advance();
        let at = self.at;
        let operand = match next {
            Some((_, Token::Value(operand))) => operand.clone(),
            _ if depth >= DEPTH_MAX => {
                return Err(ErrorKind::ParenthesesTooDeep.at(at));
            }
            _ => {
                let pipeline = self.pipeline(depth + 1)?;
                match self.advance() {
                    Some((_, Token::Close)) => Operand::Pipeline(pipeline),
                    _ => return Err(ErrorKind::UnclosedParenthesis.at(at)),
                }
            }
        };
        Ok(Call {
            at,
            operand,
            arguments: Vec::new(),
        })
    }
}
