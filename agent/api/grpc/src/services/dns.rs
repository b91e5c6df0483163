//! `hashicorp.consul.dns.DNSService`: answers the queries that a dataplane relays.

use std::net::IpAddr;

use prost::Message;
use tonic::Status;

use agent_dns::{Server, Transport};
use agent_types::Secret;

#[derive(Message)]
pub(crate) struct QueryRequest {
    #[prost(bytes = "vec", tag = "1")]
    msg: Vec<u8>,
    /// The transport over which the dataplane received the query. It determines the maximum response size.
    #[prost(int32, tag = "2")]
    protocol: i32,
}

#[derive(Message)]
pub(crate) struct QueryResponse {
    #[prost(bytes = "vec", tag = "1")]
    msg: Vec<u8>,
}

/// `Query`: answers with the permissions of the call's token, or else of the agent's DNS token.
pub(crate) async fn query(
    dns: &Server,
    token: &str,
    from: IpAddr,
    request: QueryRequest,
) -> Result<QueryResponse, Status> {
    let over = match request.protocol {
        1 => Transport::Tcp,
        2 => Transport::Udp,
        _ => {
            return Err(Status::invalid_argument(
                "protocol must be TCP (1) or UDP (2)",
            ));
        }
    };
    let not_a_query = || Status::invalid_argument("msg is not a DNS query");
    if request.msg.len() > usize::from(u16::MAX) {
        return Err(not_a_query());
    }
    let response = match token {
        "" => dns.respond(&request.msg, over, from).await,
        token => {
            dns.respond_with_token(Secret(token.to_owned()), &request.msg, over, from)
                .await
        }
    };
    let msg = response.ok_or_else(not_a_query)?;
    Ok(QueryResponse { msg })
}
