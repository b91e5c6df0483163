//! The running instances of EC2 that have a tag.

use std::net::IpAddr;

use quick_xml::Reader;
use quick_xml::escape::unescape;
use quick_xml::events::Event;

use super::{Client, Error, Tag};
use crate::api::{self, FORM, PAGES_MAX};

/// Path of an instance in the response.
const INSTANCE: &str = "/DescribeInstancesResponse/reservationSet/item/instancesSet/item/";

/// Which address of an instance is joined.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AddressType {
    PrivateV4,
    PublicV4,
    PublicV6,
}

impl AddressType {
    pub(super) fn parse(text: Option<&str>) -> Option<Self> {
        match text {
            None | Some("private_v4") => Some(Self::PrivateV4),
            Some("public_v4") => Some(Self::PublicV4),
            Some("public_v6") => Some(Self::PublicV6),
            Some(_) => None,
        }
    }

    /// Path of the addresses below an instance.
    fn path(self) -> &'static str {
        match self {
            Self::PrivateV4 => "privateIpAddress",
            Self::PublicV4 => "ipAddress",
            Self::PublicV6 => "networkInterfaceSet/item/ipv6AddressesSet/item/ipv6Address",
        }
    }
}

pub(super) async fn addresses(
    client: &Client<'_>,
    tag: &Tag,
    address_type: AddressType,
) -> Result<Vec<IpAddr>, Error> {
    let filter = format!("tag:{}", tag.key);
    let fields = [
        ("Action", "DescribeInstances"),
        ("Version", "2016-11-15"),
        ("Filter.1.Name", &filter),
        ("Filter.1.Value.1", &tag.value),
        ("Filter.2.Name", "instance-state-name"),
        ("Filter.2.Value.1", "running"),
        ("MaxResults", "500"),
    ];
    let headers = [("content-type", FORM.to_owned())];

    let mut addresses = Vec::new();
    let mut next = None::<String>;
    for _ in 0..PAGES_MAX {
        let body = api::form(
            fields
                .into_iter()
                .chain(next.as_deref().map(|next| ("NextToken", next))),
        );
        let answer = client.call("DescribeInstances", &headers, &body).await?;
        let page = parse(&String::from_utf8_lossy(&answer.body), address_type);
        let page = page.ok_or_else(|| api::unexpected(&client.url))?;
        addresses.extend(page.addresses);
        next = page.next;
        if next.is_none() {
            return Ok(addresses);
        }
    }
    Err(api::too_many_pages(&client.url).into())
}

#[derive(Default)]
struct Page {
    addresses: Vec<IpAddr>,
    next: Option<String>,
}

/// Parses one page. Returns `None` if the XML is not a complete DescribeInstances response.
fn parse(xml: &str, address_type: AddressType) -> Option<Page> {
    let mut reader = Reader::from_str(xml);
    let mut path = String::new();
    let mut page = Page::default();
    loop {
        match reader.read_event().ok()? {
            Event::Start(start) => {
                path.push('/');
                path.push_str(start.local_name().as_ref());
                let is_address = path.strip_prefix(INSTANCE) == Some(address_type.path());
                if !is_address && path != "/DescribeInstancesResponse/nextToken" {
                    continue;
                }
                let raw = reader.read_text(start.name()).ok()?;
                let text = unescape(raw.trim()).ok()?;
                if is_address {
                    page.addresses.extend(text.parse::<IpAddr>())
                } else {
                    page.next = (!text.is_empty()).then(|| text.into_owned());
                }
            }
            Event::End(_) if path == "/DescribeInstancesResponse" => return Some(page),
            Event::End(_) => {}
            Event::Eof => return None,
            _ => continue,
        }
        path.truncate(path.rfind('/')?);
    }
}
