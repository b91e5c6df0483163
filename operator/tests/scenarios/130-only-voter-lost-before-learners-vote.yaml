fact: "The only voter lost its data while the others were learners: the learner with the longest log is offered."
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
        nodeId: new
        raft:
          lastLogIndex: 0
        members: &members
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2}
    demo-server-1:
      process:
        running: {}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 43, lastLogTerm: 1, term: 1, raftId: "7", configurationIndex: 12}
        members: *members
        peers: &peers
        - {name: demo-server-0, nodeId: old, voter: true}
        - {name: demo-server-1, voter: false}
        - {name: demo-server-2, voter: false}
    demo-server-2:
      process:
        running: {}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 44, lastLogTerm: 1, term: 1, raftId: "8", configurationIndex: 12}
        members: *members
        peers: *peers
expect:
  stalled:
    quorumLost:
      voters: 1
      alive: 0
      needed: 1
      offer: {survivor: demo-server-2, lastLogIndex: 44, code: "64d1bc21be"}
says: "recover with demo-server-2, which has the longest log (up to index 44)"
