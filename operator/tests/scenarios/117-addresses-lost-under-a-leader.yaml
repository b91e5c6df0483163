fact: "A restarted server cannot reach those whose addresses are lost. They restart, too, although they are the quorum."
spec: {servers: 3, externalAccess: {type: LoadBalancer}}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process: {running: {uptimeSeconds: 60, revision: old}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: leader, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-1:
      process: {running: {uptimeSeconds: 60, revision: old}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-2:
      process: {running: {uptimeSeconds: 60}}
      raftData: present
      answers:
        notReady: no leader
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
  addresses: {lost: [demo-server-0, demo-server-1]}
expect:
  replaceServer: {server: demo-server-1}
says: "restart demo-server-1"
