fact: "A promotion needs a majority of the incoming voters. A leader that can never commit it has lost the quorum."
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
        nodeId: one
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 106, lastLogTerm: 2, term: 2, raftId: "7", configurationIndex: 100}
        members: *members
        peers: &peers
        - {name: demo-server-0, nodeId: old, voter: false}
        - {name: demo-server-1, nodeId: one, voter: false}
        - {name: demo-server-2, nodeId: two, voter: true}
    demo-server-2:
      process:
        running: {}
      raftData: present
      answers:
        nodeId: two
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          role: leader
          lastLogIndex: 107
          lastLogTerm: 2
          term: 2
          raftId: "8"
          configurationIndex: 107
          jointVoters: [[two], [old, two]]
        members: *members
        peers: *peers
expect:
  stalled:
    quorumLost:
      voters: 2
      alive: 1
      needed: 2
      offer: {survivor: demo-server-2, lastLogIndex: 107, code: "ba180296b3"}
says: "recover with demo-server-2"
