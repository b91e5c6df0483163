fact: "Deleted claims of servers without data do not hold up a recovery."
spec: {servers: 3, recovery: {token: "afeeebcd4e", survivor: demo-server-0}}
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
          role: leader
          raftId: "7"
          configurationIndex: 12
          lastLogTerm: 2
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
  deletedClaims:
    demo-server-1: {claim: data-demo-server-1, volume: pv-1}
expect:
  recoverQuorum:
    server: demo-server-0
    address: 127.0.0.1
    nodeId: ""
    cluster: 00000000-0000-0000-0000-00000000000a
    raftId: "7"
    lastLogTerm: 2
    lastLogIndex: 100
says: "demo-server-0 continues as the only voter, with its log up to 2-100"
