//! Colour in the output of commands. Pure.
//!
//! Colour is only used for emphasis, so uncoloured output carries the same information.

use anstyle::{AnsiColor, Style};

/// Whether output is coloured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Palette {
    /// Text without escape sequences.
    Plain,
    /// Text with ANSI colours, which follow the terminal's theme.
    Ansi,
}

/// The meaning of a piece of text, which determines its colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tone {
    /// Ordinary text.
    Normal,
    /// A table header.
    Heading,
    /// Supporting detail, such as a time or a log line.
    Detail,
    /// A command to copy.
    Command,
    /// A healthy state.
    Good,
    /// A state that needs attention, or is in transition.
    Warning,
    /// A failure.
    Bad,
}

impl Palette {
    /// Selects colour if the output is a colour-capable terminal and `NO_COLOR` is unset or empty. `env` looks up an environment
    /// variable.
    pub fn select(is_terminal: bool, env: impl Fn(&str) -> Option<String>) -> Self {
        let is_refused = env("NO_COLOR").is_some_and(|value| !value.is_empty());
        let is_capable = env("TERM").is_some_and(|name| name != "dumb");
        if is_terminal && is_capable && !is_refused {
            Self::Ansi
        } else {
            Self::Plain
        }
    }

    /// Wraps the text in the escape sequences for `tone`, if colour is enabled.
    pub fn paint(self, tone: Tone, text: &str) -> String {
        match self {
            Self::Plain => text.to_owned(),
            Self::Ansi => {
                let style = tone.style();
                format!("{style}{text}{style:#}")
            }
        }
    }
}

impl Tone {
    fn style(self) -> Style {
        match self {
            Self::Normal => Style::new(),
            Self::Heading => Style::new().bold(),
            Self::Detail => Style::new().dimmed(),
            Self::Command => AnsiColor::Cyan.on_default(),
            Self::Good => AnsiColor::Green.on_default(),
            Self::Warning => AnsiColor::Yellow.on_default(),
            Self::Bad => AnsiColor::Red.on_default().bold(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colour_requires_a_capable_terminal_and_is_disabled_by_no_color() {
        for (is_terminal, term, no_color, expected) in [
            (true, Some("xterm"), None, Palette::Ansi),
            (true, Some("xterm"), Some(""), Palette::Ansi),
            (true, Some("xterm"), Some("1"), Palette::Plain),
            (true, Some("dumb"), None, Palette::Plain),
            (true, None, None, Palette::Plain),
            (false, Some("xterm"), None, Palette::Plain),
        ] {
            let env = |name: &str| match name {
                "TERM" => term.map(str::to_owned),
                "NO_COLOR" => no_color.map(str::to_owned),
                _ => None,
            };
            let palette = Palette::select(is_terminal, env);
            assert_eq!(palette, expected, "{is_terminal} {term:?} {no_color:?}");
        }
    }
}
