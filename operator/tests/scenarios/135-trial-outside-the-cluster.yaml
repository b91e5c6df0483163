fact: "A change that keeps the first server out of Raft does not reach a server that waits for a node."
spec: {servers: 3}
observed:
  bootstrap:
    done: &cluster 00000000-0000-0000-0000-00000000000a
  rollout:
    workloads:
      servers: {good: {template: old}, wanted: new}
  servers:
    demo-server-0:
      process:
        running: {revision: old}
      answers: &follower
        cluster: *cluster
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-2}]
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1:
      process:
        running: {revision: old, start: waiting, trouble: &cause "Unschedulable: 0/3 nodes are available"}
      raftData: present
    demo-server-2:
      process:
        running: {revision: new}
      answers: *follower
expect:
  wait:
    blocked: {stuck: {agent: demo-server-1, error: *cause}}
says: "demo-server-1 does not start"
