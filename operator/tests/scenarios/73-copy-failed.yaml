fact: "A copy that failed is reported until it is tried again."
spec: {servers: 3, bootstrap: {from: {address: 'http://old:8500'}}}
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
        cluster: 00000000-0000-0000-0000-00000000000a
        raft:
          role: leader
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
  copy: {failed: 'the token was refused'}
expect:
  stalled:
    copyFailed: {from: 'http://old:8500', error: 'the token was refused'}
says: "could not be copied: the token was refused; the copy is retried"
