fact: "A code that was left in the spec does not fit a later outage of nodes."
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
          raftId: "7"
          configurationIndex: 12
          lastLogTerm: 2
        members:
        - {name: demo-server-0}
        peers:
        - {name: demo-server-0, voter: true}
        - {name: demo-server-1, voter: true}
        - {name: demo-server-2, voter: true}
    demo-server-1: &lost
      process:
        running: {lost: "its node has not reported since noon"}
      raftData: present
    demo-server-2: *lost
expect:
  stalled:
    quorumLost:
      voters: 3
      alive: 1
      needed: 2
      lost: [demo-server-1, demo-server-2]
      offer: {survivor: demo-server-0, lastLogIndex: 100, code: "a9c58e234a"}
says: "are not reporting"
