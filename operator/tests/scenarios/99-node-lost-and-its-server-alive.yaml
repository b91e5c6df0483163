fact: "Two nodes do not report, but their servers still gossip and may have a leader: no recovery is offered."
spec: {servers: 3}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process:
        running: {}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1: &lost
      process:
        running: {lost: "its node does not report"}
      raftData: present
    demo-server-2: *lost
expect:
  wait:
    blocked:
      nodeLost: {server: demo-server-1, remedy: "its node does not report"}
says: "demo-server-1 is lost"
