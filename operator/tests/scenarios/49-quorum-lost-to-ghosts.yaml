fact: "Two of three servers returned without their data directories, and so as other nodes with the same names, while the third one still believes that it leads: it is the only voter alive."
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
        nodeId: a
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          lastLogIndex: 100
          term: 2
          numPeers: 2
          role: leader
          raftId: "7"
          configurationIndex: 12
          lastLogTerm: 2
        members:
        - {name: demo-server-0}
        - {name: demo-server-1}
        - {name: demo-server-2}
        peers:
        - {name: demo-server-0, nodeId: a, voter: true}
        - {name: demo-server-1, nodeId: b, voter: true}
        - {name: demo-server-2, nodeId: c, voter: true}
    demo-server-1:
      process:
        running: {}
      raftData: present
      answers:
        nodeId: other-b
        raft:
          lastLogIndex: 0
        members: []
    demo-server-2:
      process:
        running: {}
      raftData: present
      answers:
        nodeId: other-c
        raft:
          lastLogIndex: 0
        members: []
expect:
  stalled:
    quorumLost:
      voters: 3
      alive: 1
      needed: 2
      offer: {survivor: demo-server-0, lastLogIndex: 100, code: "2b80a659b7"}
says: "recover with demo-server-0, which has the longest log (up to index 100)"
