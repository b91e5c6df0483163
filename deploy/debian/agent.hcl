# An example for /etc/consulcluster-agent/agent.hcl, for each of three servers. A client needs only data_dir and retry_join.
# Before you start the agent:  agent validate /etc/consulcluster-agent

data_dir = "/var/lib/consulcluster-agent"

# The servers form a cluster as soon as three have joined.
server           = true
bootstrap_expect = 3
retry_join       = ["server-1.example.com", "server-2.example.com", "server-3.example.com"]

# The address for the other agents, if this machine has several:
# bind_addr = "{{ GetInterfaceIP \"eth0\" }}"

# The same key for all agents, from `agent keygen`:
# encrypt = ""
