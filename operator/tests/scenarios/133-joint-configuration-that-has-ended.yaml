fact: "A joint configuration with a voter that is no longer a peer was read before its end, and says nothing about the quorum."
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
          jointVoters: [[gone, two], [two]]
        members: *members
        peers: *peers
expect:
  removeGhost: {server: demo-server-0, id: old, leader: demo-server-2}
says: "remove the stale peer of demo-server-0"
