fact: "A second server leads a cluster of its own, and the spec does not allow its data to be moved aside."
spec: {servers: 3, recovery: {moveAsideSecondBootstrap: false}}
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
        raft:
          role: leader
          lastLogIndex: 100
          term: 2
          numPeers: 2
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2, cluster: 00000000-0000-0000-0000-00000000000b, bootstrap: true}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1:
      process:
        running: {}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          lastLogIndex: 100
          term: 2
          numPeers: 2
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-2:
      process:
        running:
          bootstrap: true
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000b
        raft:
          role: leader
          lastLogIndex: 5
          term: 2
          numPeers: 0
        members:
        - {name: demo-server-2}
        peers:
        - {name: demo-server-2, voter: true}
expect:
  stalled:
    otherCluster: {server: demo-server-2, found: 00000000-0000-0000-0000-00000000000b, expected: 00000000-0000-0000-0000-00000000000a, kept: notAllowed}
says: "moveAsideSecondBootstrap is false"
skipped:
  repair a second bootstrap: "moveAsideSecondBootstrap is false"
