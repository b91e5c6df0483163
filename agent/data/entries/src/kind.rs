//! The kinds of config entries, and the struct of each.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::UnknownKind;
use crate::lenient::{self, Problems};
use crate::model::{self, Map};

/// The struct of one kind.
pub trait OfKind: 'static {
    /// That kind.
    const KIND: Kind;

    /// The fields of `entry`, if it has that kind.
    fn of(entry: &Entry) -> Option<&Self>;
}

macro_rules! kinds {
    ($($variant:ident($fields:ident) = $name:literal,)*) => {
        /// A kind of config entry.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $(#[doc = concat!("`", $name, "`")] $variant,)*
        }

        /// The fields of a config entry, apart from its name and indexes.
        #[derive(Debug, Clone, PartialEq, Serialize)]
        #[serde(untagged)]
        pub enum Entry {
            $(#[doc = concat!("`", $name, "`")] $variant(model::$fields),)*
        }

        impl Kind {
            /// Every kind of Consul's community edition.
            pub const ALL: &[Self] = &[$(Self::$variant),*];

            /// The name in the API. The services of gateways have the same names as kinds.
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            /// Reads the fields of an entry of this kind.
            pub(crate) fn read(self, fields: Value) -> (Entry, Problems) {
                match self {
                    $(Self::$variant => {
                        let (fields, problems) = lenient::read(fields);
                        (Entry::$variant(fields), problems)
                    })*
                }
            }

            pub(crate) fn deserialize<'de, D: Deserializer<'de>>(self, from: D) -> Result<Entry, D::Error> {
                match self {
                    $(Self::$variant => Deserialize::deserialize(from).map(Entry::$variant),)*
                }
            }
        }

        impl Entry {
            /// The entry's kind.
            pub fn kind(&self) -> Kind {
                match self {
                    $(Self::$variant(_) => Kind::$variant,)*
                }
            }

            /// The user's metadata.
            pub fn meta(&self) -> &Map<String> {
                match self {
                    $(Self::$variant(fields) => &fields.meta,)*
                }
            }
        }

        $(impl OfKind for model::$fields {
            const KIND: Kind = Kind::$variant;

            fn of(entry: &Entry) -> Option<&Self> {
                match entry {
                    Entry::$variant(fields) => Some(fields),
                    _ => None,
                }
            }
        })*
    };
}

kinds! {
    ServiceDefaults(ServiceDefaults) = "service-defaults",
    ProxyDefaults(ProxyDefaults) = "proxy-defaults",
    ServiceRouter(ServiceRouter) = "service-router",
    ServiceSplitter(ServiceSplitter) = "service-splitter",
    ServiceResolver(ServiceResolver) = "service-resolver",
    IngressGateway(IngressGateway) = "ingress-gateway",
    TerminatingGateway(TerminatingGateway) = "terminating-gateway",
    ServiceIntentions(ServiceIntentions) = "service-intentions",
    Mesh(Mesh) = "mesh",
    ExportedServices(ExportedServices) = "exported-services",
    ApiGateway(ApiGateway) = "api-gateway",
    BoundApiGateway(BoundApiGateway) = "bound-api-gateway",
    InlineCertificate(InlineCertificate) = "inline-certificate",
    FileSystemCertificate(FileSystemCertificate) = "file-system-certificate",
    HttpRoute(HttpRoute) = "http-route",
    TcpRoute(TcpRoute) = "tcp-route",
    JwtProvider(JwtProvider) = "jwt-provider",
    RequestLimit(RequestLimit) = "control-plane-request-limit",
    RateLimit(GlobalRateLimit) = "rate-limit",
}

impl Kind {
    /// The kinds that form a discovery chain.
    pub const CHAIN: [Self; 3] = [
        Self::ServiceRouter,
        Self::ServiceSplitter,
        Self::ServiceResolver,
    ];

    /// The name of the entry, for a kind of which there can be only one.
    pub const fn fixed_name(self) -> Option<&'static str> {
        match self {
            Self::ProxyDefaults | Self::RateLimit => Some("global"),
            Self::Mesh => Some("mesh"),
            Self::ExportedServices => Some("default"),
            _ => None,
        }
    }

    /// Whether the JSON of an entry has its name.
    pub(crate) fn shows_name(self) -> bool {
        self != Self::Mesh
    }

    /// Whether reads add a status to the entries.
    pub fn has_status(self) -> bool {
        matches!(self, Self::ApiGateway | Self::HttpRoute | Self::TcpRoute)
    }
}

impl FromStr for Kind {
    type Err = UnknownKind;

    fn from_str(name: &str) -> Result<Self, UnknownKind> {
        let found = Self::ALL.iter().find(|kind| kind.as_str() == name);
        found.copied().ok_or_else(|| UnknownKind {
            name: name.to_owned(),
        })
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl From<Kind> for String {
    fn from(kind: Kind) -> Self {
        kind.as_str().to_owned()
    }
}

/// Commands and queries carry the name of a kind, because the sender may be a release with further kinds.
impl PartialEq<Kind> for String {
    fn eq(&self, kind: &Kind) -> bool {
        self == kind.as_str()
    }
}

impl PartialEq<Kind> for str {
    fn eq(&self, kind: &Kind) -> bool {
        self == kind.as_str()
    }
}
