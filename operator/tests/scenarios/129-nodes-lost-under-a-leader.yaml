fact: "A leader whose followers are on nodes that do not report has lost its quorum, although it still says that it leads."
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
        raft: {role: leader, lastLogIndex: 100, term: 2, numPeers: 2}
        members:
        - {name: demo-server-0}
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
  stalled:
    quorumLost: {voters: 3, alive: 1, needed: 2, lost: [demo-server-1, demo-server-2]}
says: "the nodes of demo-server-1, demo-server-2 are not reporting: bring them back"
