//! The subset of Go's template language that the `index.html` of Consul's UI uses. Pure.
//!
//! | expression | result |
//! | --- | --- |
//! | `{{.Name}}`, `{{.Block.name}}` | a text, number or boolean, escaped for HTML |
//! | `{{jsonEncode .}}` | JSON, which cannot end the `script` element around it |
//! | `{{if .Name}} … {{else}} … {{end}}` | the first part unless the value is false, 0, empty or missing |
//! | `{{range .Names}} … {{.}} … {{end}}` | the part once for each element of a list; nothing if it is missing |

use serde_json::Value;

use agent_entries::central_config::is_empty;

/// Maximum nesting depth of blocks.
const DEPTH_MAX: usize = 32;

/// An error from rendering a template.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[error("{line}: {message}")]
pub(super) struct Error {
    /// Line of the expression, from 1.
    line: usize,
    message: String,
}

/// Fills in a template.
///
/// # Errors
/// An expression that is unknown, names a missing value, or is not closed.
pub(super) fn render(template: &str, data: &Value) -> Result<String, Error> {
    let mut renderer = Renderer {
        template,
        rest: template,
        depth: 0,
        output: String::with_capacity(template.len()),
    };
    match renderer.render_block(data, true)? {
        BlockEnd::Text => Ok(renderer.output),
        BlockEnd::Else | BlockEnd::End => {
            Err(renderer.error("unexpected else or end outside a block"))
        }
    }
}

struct Renderer<'a> {
    template: &'a str,
    /// The unread remainder of the template.
    rest: &'a str,
    /// Number of blocks around `rest`.
    depth: usize,
    output: String,
}

/// The token that ends a block.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum BlockEnd {
    Else,
    End,
    /// The end of the template.
    Text,
}

impl Renderer<'_> {
    fn error(&self, message: impl Into<String>) -> Error {
        let read = &self.template[..self.template.len() - self.rest.len()];
        Error {
            line: read.matches('\n').count() + 1,
            message: message.into(),
        }
    }

    /// Reads up to the end of a block. Writes nothing unless `is_shown`. `dot` is the value of `.`.
    fn render_block(&mut self, dot: &Value, is_shown: bool) -> Result<BlockEnd, Error> {
        if self.depth > DEPTH_MAX {
            return Err(self.error(format!("more than {DEPTH_MAX} nested blocks")));
        }
        loop {
            let Some((text, rest)) = self.rest.split_once("{{") else {
                self.write(self.rest, is_shown);
                self.rest = "";
                return Ok(BlockEnd::Text);
            };
            self.write(text, is_shown);
            let Some((expression, rest)) = rest.split_once("}}") else {
                return Err(self.error("an expression begins with {{ and has no }}"));
            };
            self.rest = rest;
            let words: Vec<_> = expression.split_whitespace().collect();
            match words[..] {
                ["end"] => return Ok(BlockEnd::End),
                ["else"] => return Ok(BlockEnd::Else),
                ["if", path] if is_path(path) => self.render_if(dot, path, is_shown)?,
                ["range", path] if is_path(path) => self.render_range(dot, path, is_shown)?,
                ["jsonEncode", path] if is_path(path) => {
                    if is_shown {
                        let value = self.existing(dot, path)?;
                        self.output.push_str(&json(value));
                    }
                }
                [path] if is_path(path) => {
                    if is_shown {
                        let value = self.existing(dot, path)?;
                        let text = self.text(path, value)?;
                        self.output.push_str(&escape(&text));
                    }
                }
                _ => {
                    return Err(self.error(format!(
                        "unknown expression {{{{{expression}}}}}: use .NAME, jsonEncode, if, else, range or end"
                    )));
                }
            }
        }
    }

    fn render_if(&mut self, dot: &Value, path: &str, is_shown: bool) -> Result<(), Error> {
        let holds = find(dot, path).is_some_and(is_true);
        self.depth += 1;
        let mut end = self.render_block(dot, is_shown && holds)?;
        if end == BlockEnd::Else {
            end = self.render_block(dot, is_shown && !holds)?;
        }
        self.close("if", path, end)
    }

    fn render_range(&mut self, dot: &Value, path: &str, is_shown: bool) -> Result<(), Error> {
        let list = find(dot, path).and_then(Value::as_array);
        let items: &[Value] = match list {
            Some(items) if is_shown => items,
            _ => &[],
        };
        self.depth += 1;
        let start = self.rest;
        // Parse the block once without output, to find its end even if the list is empty.
        let mut end = self.render_block(&Value::Null, false)?;
        for item in items {
            self.rest = start;
            end = self.render_block(item, true)?;
        }
        self.close("range", path, end)
    }

    fn close(&mut self, keyword: &str, path: &str, end: BlockEnd) -> Result<(), Error> {
        self.depth -= 1;
        match end {
            BlockEnd::End => Ok(()),
            BlockEnd::Else => {
                Err(self.error(format!("{{{{{keyword} {path}}}}} has an unexpected else")))
            }
            BlockEnd::Text => Err(self.error(format!("{{{{{keyword} {path}}}}} has no end"))),
        }
    }

    fn write(&mut self, text: &str, is_shown: bool) {
        if is_shown {
            self.output.push_str(text);
        }
    }

    fn existing<'v>(&self, dot: &'v Value, path: &str) -> Result<&'v Value, Error> {
        find(dot, path).ok_or_else(|| self.error(format!("there is no value {path}")))
    }

    fn text(&self, path: &str, value: &Value) -> Result<String, Error> {
        match value {
            Value::String(text) => Ok(text.clone()),
            Value::Bool(_) | Value::Number(_) => Ok(value.to_string()),
            Value::Null | Value::Array(_) | Value::Object(_) => {
                Err(self.error(format!("{path} is not a string: use jsonEncode")))
            }
        }
    }
}

fn is_path(word: &str) -> bool {
    word.starts_with('.')
}

/// The value at a path such as `.UIConfig.hcp_enabled`; `.` is `dot` itself.
fn find<'v>(dot: &'v Value, path: &str) -> Option<&'v Value> {
    let mut names = path.split('.').filter(|name| !name.is_empty());
    names.try_fold(dot, |value, name| value.get(name))
}

/// Whether Go's templates treat a value as true.
fn is_true(value: &Value) -> bool {
    !is_empty(value)
}

/// Encodes JSON with the HTML special characters escaped. They can occur only inside strings, where escapes are valid.
fn json(value: &Value) -> String {
    let json = value.to_string();
    json.replace('<', "\\u003c")
        .replace('>', "\\u003e")
        .replace('&', "\\u0026")
}

/// Escapes a text for HTML, also inside an attribute.
fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&#34;")
        .replace('\'', "&#39;")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn data() -> Value {
        json!({
            "Path": "/ui/",
            "Text": "<a href='x'>&\"",
            "On": true,
            "Off": false,
            "Scripts": ["a.js", "b.js"],
            "Block": {"name": "n", "empty": {}},
        })
    }

    #[test]
    fn renders_the_expressions_that_consuls_ui_uses() {
        for (template, wanted) in [
            ("", ""),
            ("no expression }}", "no expression }}"),
            (
                "<a href=\"{{.Path}}assets/a.js\">",
                "<a href=\"/ui/assets/a.js\">",
            ),
            ("{{ .On }} {{.Block.name}}", "true n"),
            ("{{.Text}}", "&lt;a href=&#39;x&#39;&gt;&amp;&#34;"),
            ("{{if .On}}a{{end}}b", "ab"),
            ("{{if .Off}}a{{.Missing}}{{else}}b{{end}}", "b"),
            ("{{if .Missing}}a{{end}}{{if .Block.empty}}b{{end}}", ""),
            (
                "{{if .On}}{{if .Off}}a{{else}}b{{end}}c{{else}}d{{end}}",
                "bc",
            ),
            ("{{if .Off}}{{if .On}}a{{else}}b{{end}}{{end}}c", "c"),
            ("{{ range .Scripts }}[{{.}}]{{ end }}", "[a.js][b.js]"),
            ("{{range .Missing}}[{{.}}]{{end}}.", "."),
            ("{{if .Off}}{{range .Scripts}}{{.}}{{end}}{{end}}", ""),
            ("{{jsonEncode .Block}}", r#"{"name":"n","empty":{}}"#),
        ] {
            assert_eq!(
                render(template, &data()).as_deref(),
                Ok(wanted),
                "{template}"
            );
        }
    }

    #[test]
    fn json_encode_cannot_close_the_script_element() {
        let data = json!({"a": "</script><!--&\u{2028}"});
        let page = render("{{jsonEncode .}}", &data).unwrap();
        assert!(!page.contains(['<', '>', '&']), "{page}");
        assert_eq!(serde_json::from_str::<Value>(&page).unwrap(), data);
    }

    #[test]
    fn invalid_templates_are_errors_with_a_line_number() {
        let nested = "{{if .On}}".repeat(100);
        for (template, wanted) in [
            ("a\n{{.Missing}}", "2: there is no value .Missing"),
            ("{{.Block}}", "1: .Block is not a string: use jsonEncode"),
            (
                "{{template \"x\"}}",
                "1: unknown expression {{template \"x\"}}: use",
            ),
            (
                "{{if eq .On .Off}}{{end}}",
                "1: unknown expression {{if eq .On .Off}}: use",
            ),
            ("{{if .On}}a", "1: {{if .On}} has no end"),
            (
                "{{if .On}}{{else}}{{else}}{{end}}",
                "1: {{if .On}} has an unexpected else",
            ),
            ("\n\n{{end}}", "3: unexpected else or end outside a block"),
            ("{{.Path", "1: an expression begins with {{ and has no }}"),
            (nested.as_str(), "1: more than 32 nested blocks"),
        ] {
            let error = render(template, &data()).unwrap_err().to_string();
            assert!(error.starts_with(wanted), "{template}: {error}");
        }
    }
}
