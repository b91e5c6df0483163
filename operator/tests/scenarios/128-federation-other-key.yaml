fact: "A secondary datacenter whose new export has another gossip key cannot join, whatever it has verified before."
spec: {servers: 3, datacenter: dc2, externalAccess: {type: HostPort}, federation: {primaryDatacenter: dc1, secretName: exported}}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process: {running: {uptimeSeconds: 60}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-1:
      process: {running: {uptimeSeconds: 60}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: leader, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-2:
      process: {running: {uptimeSeconds: 60}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
  federation:
    primaryAddresses: ['192.0.2.1:8302']
    datacenters:
      dc1: {}
      dc2: {servers: [demo-server-0, demo-server-1, demo-server-2]}
    verified: true
    hasOtherKey: true
    replication: {failed: No path to datacenter}
expect:
  stalled:
    refused:
      step: join the primary datacenter dc1
      error: "the exported Secret has another gossip key than the agents: take a snapshot if this datacenter has data, then delete the ConsulCluster, its volume claims and Secret demo-security, and create it again"
says: "another gossip key"
