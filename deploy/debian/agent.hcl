# An example for /etc/consulcluster-agent/agent.hcl: one of three servers with a gossip key, TLS and ACLs.
# docs/start/three-machines.md sets up such a cluster step by step. In short:
#
#   1. Once for the cluster:  agent keygen; agent tls ca create
#   2. For each server:       agent tls cert create -server
#   3. Fill in retry_join and encrypt. Copy the CA's certificate and this server's two files to the names in tls, and let the
#      group consulcluster-agent read them.
#   4. On each server:        agent validate /etc/consulcluster-agent && systemctl enable --now consulcluster-agent
#   5. On one server:         export CONSUL_HTTP_ADDR=https://127.0.0.1:8501 CONSUL_CACERT=/etc/consulcluster-agent/consul-agent-ca.pem
#                             agent acl bootstrap
#   6. Give each agent its tokens with `agent acl set-agent-token`.
#
# A client has neither server nor bootstrap_expect, and gets its certificate from `agent tls cert create -client`.

data_dir         = "/var/lib/consulcluster-agent"
server           = true
bootstrap_expect = 3
retry_join       = ["server-1.example.com", "server-2.example.com", "server-3.example.com"]

# The address for the other agents, if this machine has several or only a public one:
# bind_addr = "{{ GetInterfaceIP \"eth0\" }}"

# The same key for all agents. The agent does not start with this placeholder.
encrypt = "OUTPUT OF agent keygen"

tls {
  defaults {
    ca_file         = "/etc/consulcluster-agent/consul-agent-ca.pem"
    cert_file       = "/etc/consulcluster-agent/dc1-server-consul-0.pem"
    key_file        = "/etc/consulcluster-agent/dc1-server-consul-0-key.pem"
    verify_outgoing = true
  }
  internal_rpc {
    verify_incoming        = true
    verify_server_hostname = true
  }
}

# The API accepts only HTTPS, on 127.0.0.1. Open it to other machines after step 5, because the first caller gets the
# management token. The certificate then needs -additional-ipaddress.
ports     { http = -1 https = 8501 }
# addresses { https = "0.0.0.0" }
ui_config { enabled = true }

acl {
  enabled                  = true
  default_policy           = "deny"
  enable_token_persistence = true
}
