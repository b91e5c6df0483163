fact: "A server that is to be added and has no address holds up no repair."
spec: {servers: 5, externalAccess: {type: LoadBalancer}}
observed:
  bootstrap:
    done: 00000000-0000-0000-0000-00000000000a
  servers:
    demo-server-0:
      process: {running: {uptimeSeconds: 60}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-1:
      process: {running: {uptimeSeconds: 60}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {role: leader, lastLogIndex: 100, term: 2, numPeers: 2}
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
    demo-server-2:
      process: {running: {uptimeSeconds: 60, revision: old}}
      raftData: present
      answers:
        cluster: 00000000-0000-0000-0000-00000000000a
        raft: {lastLogIndex: 100, term: 2, numPeers: 2}
        notReady: no contact with a leader
        members: [{name: demo-server-0}, {name: demo-server-1}, {name: demo-server-2}]
        peers: [{name: demo-server-0, voter: true}, {name: demo-server-1, voter: true}, {name: demo-server-2, voter: true}]
  addresses: {missingForNew: no address yet, lost: [demo-server-2]}
expect:
  replaceServer: {server: demo-server-2}
says: "restart demo-server-2"
