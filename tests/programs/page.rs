//! Extracts the policies and configurations from docs/start/works-with.md. The tests use them, which keeps that page correct.

use crate::secure::{CLIENT, Secure};

const PAGE: &str = include_str!("../../docs/start/works-with.md");

/// The section of the page that describes one program.
pub(crate) struct Section(&'static str);

impl Section {
    /// The section with this heading.
    #[track_caller]
    pub(crate) fn of(heading: &str) -> Self {
        let mut sections = PAGE.split("\n## ");
        let section = sections.find(|section| section.lines().next() == Some(heading));
        Self(section.unwrap_or_else(|| panic!("the page has no section {heading}")))
    }

    /// Creates a token that has only the policy of the section, and returns its secret.
    #[track_caller]
    pub(crate) fn token(&self, secure: &Secure) -> String {
        let program = self.0.split(|c: char| !c.is_alphanumeric()).next();
        secure.create_token(program.expect("a heading"), self.block("hcl policy"))
    }

    /// Returns the code block with this info string, with the example address, CA file and token replaced by those of the test.
    #[track_caller]
    pub(crate) fn config(&self, info: &str, secure: &Secure, token: &str) -> String {
        self.block(info)
            .replace("127.0.0.1", &secure.cluster.address(CLIENT))
            .replace("/etc/consul.d/ca.pem", &secure.ca_file())
            .replace("SECRET", token)
    }

    #[track_caller]
    fn block(&self, info: &str) -> &'static str {
        let (_, rest) = (self.0.split_once(&format!("```{info}\n")))
            .unwrap_or_else(|| panic!("no block `{info}` in {}", self.0));
        rest.split_once("```").expect("a closing fence").0
    }
}
