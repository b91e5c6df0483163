fact: "A single server stops without leaving, and starts again without -bootstrap."
spec: {servers: 1}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process:
        running:
          bootstrap: true
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          role: leader
          lastLogIndex: 100
          term: 2
          numPeers: 0
        members:
        - {name: demo-server-0}
        peers:
        - {name: demo-server-0, voter: true}
expect:
  restartFirstWithoutBootstrap:
    server: demo-server-0
    leave: false
says: "demo-server-0 stops, to restart without -bootstrap"
