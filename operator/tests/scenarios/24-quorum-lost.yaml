fact: "Two of three servers lost their data: none can lead, and the operator takes no step without a confirmation."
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
    demo-server-1:
      process:
        running: {}
      raftData: present
      answers:
        raft:
          lastLogIndex: 0
        members: []
    demo-server-2:
      process:
        running: {}
      raftData: present
      answers:
        raft:
          lastLogIndex: 0
        members: []
expect:
  stalled:
    quorumLost: {voters: 3, alive: 1, needed: 2}
says: "1 of 3 voters still have their data and 2 are needed"
skipped:
  remove a stale peer: "there is no leader"
